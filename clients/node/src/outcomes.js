// The errors that a handler throws to choose its job's outcome, such as Snooze and Discard.
'use strict';

const { isError, refuse, refuseUnknown, interval } = require('./values');

const KIND = Symbol.for('jobq.error');

// Returns the base for one class of errors. A process can have several copies of this library, as
// in the bundles of Next.js. So instanceof does not look at the prototype, but at the kind, which
// is the same in all copies. For a subclass of the application it works as usual.
function errorOfKind(kind) {
	return class Base extends Error {
		name = kind;

		get [KIND]() {
			return kind;
		}

		static [Symbol.hasInstance](value) {
			if (Object.getPrototypeOf(this) === Base) return value?.[KIND] === kind;
			return Function.prototype[Symbol.hasInstance].call(this, value);
		}
	};
}

// The arguments of Error for a reason, which can be a text or anything that was thrown.
function because(reason) {
	if (typeof reason !== 'object' || reason === null) return [reason];
	return [reason.message ?? 'the handler has given up', { cause: reason }];
}

// Gives the job back. It runs again after the delay, and this attempt does not count. With
// coolDown, no other job of its 'queue' or 'group' starts until then.
class Snooze extends errorOfKind('Snooze') {
	constructor(delay, options = {}, ...more) {
		const isReason = typeof options === 'string' || isError(options);
		const given = isReason ? { reason: options.message ?? options } : options;
		const { reason = null, coolDown = null, ...unknown } = given;
		super(reason ?? 'snoozed');
		refuseUnknown(unknown, 'reason, coolDown');
		if (more.length > 0) throw new TypeError('write new Snooze(delay, { reason, coolDown })');
		if (![null, 'queue', 'group'].includes(coolDown)) {
			refuse(coolDown, 'coolDown', "'queue' or 'group'");
		}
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
class Discard extends errorOfKind('Discard') {
	constructor(reason) {
		super(...because(reason));
	}
}

// The attempt has failed. The next one begins after the delay, which overrides any backoff.
class RetryIn extends errorOfKind('RetryIn') {
	constructor(delay, error = 'the handler asked for another attempt', ...more) {
		super(...because(error));
		if (more.length > 0 || (error?.coolDown && !isError(error))) {
			throw new TypeError('RetryIn has no options: coolDown is an option of Snooze');
		}
		this.delay = interval(delay, 'the delay of RetryIn');
	}
}

// A child of job.run() or job.runMany() has ended without completing. children has { id, state,
// result, error } for each payload.
class ChildFailed extends errorOfKind('ChildFailed') {
	constructor(name, children) {
		const [first, ...others] = children.filter(({ state }) => state !== 'completed');
		const why = first.error ? `: ${first.error.split('\n')[0]}` : '';
		const more = others.length > 0 ? ` (and ${others.length} more)` : '';
		super(`child ${first.id} (${name}) is ${first.state}${why}${more}`);
		this.children = children;
	}
}

// Ends the handler of a job whose lease has ended, because the job is suspended or belongs to
// another worker.
class LeaseEnded extends errorOfKind('LeaseEnded') {
	constructor(reason) {
		super(`the lease has ended: ${reason}`);
	}
}

// The worker has ended, because handlers that ignore their abort had all slots of a queue.
class Stuck extends errorOfKind('Stuck') {
	constructor(queue) {
		super(`all slots of queue "${queue}" are stuck`);
	}
}

module.exports = { ChildFailed, Snooze, Discard, RetryIn, LeaseEnded, Stuck, checkedOutcome };
