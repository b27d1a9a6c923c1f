// What a handler throws to end its job in another way than by success or by an ordinary failure.
'use strict';

// A number is a number of milliseconds, a string is an interval of PostgreSQL.
function interval(value) {
	// PostgreSQL would take such a string, for example from the environment, as seconds.
	if (typeof value === 'string' && Number(value)) {
		throw new TypeError(`the interval '${value}' has no unit: add one, or pass a number of ms`);
	}
	return typeof value === 'number' ? `${value} ms` : value;
}

// The arguments of Error for a reason, which can be a text or anything that was thrown.
function because(reason) {
	if (typeof reason !== 'object' || reason === null) return [reason];
	return [reason.message ?? 'the handler has given up', { cause: reason }];
}

// Gives the job back. It runs again after the delay, and this attempt does not count. With
// coolDown, no other job of its 'queue' or 'group' starts until then.
class Snooze extends Error {
	constructor(delay, options = {}) {
		const { reason = 'snoozed', coolDown = null } =
			typeof options === 'string' ? { reason: options } : options;
		super(options instanceof Error ? options.message : reason);
		if (![null, 'queue', 'group'].includes(coolDown)) {
			throw new TypeError(`coolDown must be 'queue' or 'group', not ${coolDown}`);
		}
		this.name = 'Snooze';
		this.coolDown = coolDown;
		this.delay = interval(delay);
	}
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
	constructor(delay, error = 'the handler asked for another attempt') {
		super(...because(error));
		this.name = 'RetryIn';
		this.delay = interval(delay);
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

module.exports = { ChildFailed, Snooze, Discard, RetryIn, LeaseEnded, Stuck, interval };
