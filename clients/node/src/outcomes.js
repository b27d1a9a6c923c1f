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

// Gives the job back. It runs again after the delay, and this attempt does not count.
class Snooze extends Error {
	constructor(delay, reason = 'snoozed') {
		super(reason);
		this.name = 'Snooze';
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
