// What a handler throws to end its job in another way than by success or by an ordinary failure.
'use strict';

const { refuse, refuseUnknown, interval } = require('./values');

// The arguments of Error for a reason, which can be a text or anything that was thrown.
function because(reason) {
	if (typeof reason !== 'object' || reason === null) return [reason];
	return [reason.message ?? 'the handler has given up', { cause: reason }];
}

// Gives the job back. It runs again after the delay, and this attempt does not count. With
// coolDown, no other job of its 'queue' or 'group' starts until then.
class Snooze extends Error {
	constructor(delay, options = {}, ...more) {
		const isReason = typeof options === 'string' || options instanceof Error;
		const given = isReason ? { reason: options.message ?? options } : options;
		const { reason = null, coolDown = null, ...unknown } = given;
		super(reason ?? 'snoozed');
		refuseUnknown(unknown, 'reason, coolDown');
		if (more.length > 0) throw new TypeError('write new Snooze(delay, { reason, coolDown })');
		if (![null, 'queue', 'group'].includes(coolDown)) {
			refuse(coolDown, 'coolDown', "'queue' or 'group'");
		}
		this.name = 'Snooze';
		this.reason = reason === null ? null : this.message;
		this.coolDown = coolDown;
		this.delay = interval(delay, 'the delay of Snooze');
	}
}

// Returns what a handler has thrown, or a TypeError if that asks for something impossible.
function checkedOutcome(run, error) {
	if (!(error instanceof Snooze && error.coolDown === 'group' && run.groupKey === null)) {
		return error;
	}
	return new TypeError("coolDown: 'group' needs a job with a groupKey", { cause: error });
}

// The job has failed, and shall not run again. It becomes a dead letter.
class Discard extends Error {
	constructor(reason) {
		super(...because(reason));
		this.name = 'Discard';
	}
}

// The attempt has failed. The next one begins after the delay, whatever the backoff of the queue
// says.
class RetryIn extends Error {
	constructor(delay, error = 'the handler asked for another attempt', ...more) {
		super(...because(error));
		if (more.length > 0 || (error?.coolDown && !(error instanceof Error))) {
			throw new TypeError('RetryIn has no options: coolDown is an option of Snooze');
		}
		this.name = 'RetryIn';
		this.delay = interval(delay, 'the delay of RetryIn');
	}
}

// A child of job.run() or job.runMany() has ended without completing. children has { id, state,
// result, error } for each payload.
class ChildFailed extends Error {
	constructor(name, children) {
		const [first, ...others] = children.filter(({ state }) => state !== 'completed');
		const why = first.error ? `: ${first.error.split('\n')[0]}` : '';
		const more = others.length > 0 ? ` (and ${others.length} more)` : '';
		super(`child ${first.id} (${name}) is ${first.state}${why}${more}`);
		this.name = 'ChildFailed';
		this.children = children;
	}
}

// Ends the handler of a job whose lease has ended, because the job is suspended or belongs to
// another worker.
class LeaseEnded extends Error {
	constructor(reason) {
		super(`the lease has ended: ${reason}`);
		this.name = 'LeaseEnded';
	}
}

// The worker has ended, because handlers that ignore their abort had all slots of a queue.
class Stuck extends Error {
	constructor(queue) {
		super(`all slots of queue "${queue}" are stuck`);
		this.name = 'Stuck';
	}
}

module.exports = { ChildFailed, Snooze, Discard, RetryIn, LeaseEnded, Stuck, checkedOutcome };
