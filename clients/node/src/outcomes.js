// What a handler throws to end its job in another way than by success or by an ordinary failure.
'use strict';

// A number is a number of milliseconds, a string is an interval of PostgreSQL.
function interval(value) {
	return typeof value === 'number' ? `${value} ms` : value;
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
		super(reason);
		this.name = 'Discard';
	}
}

// The attempt has failed. The next one begins after the delay, whatever the backoff of the queue
// says.
class RetryIn extends Error {
	constructor(delay, error = 'the handler asked for another attempt') {
		super(error instanceof Error ? error.message : String(error), { cause: error });
		this.name = 'RetryIn';
		this.delay = interval(delay);
	}
}

// Ends the handler of a job whose lease has ended, because the job waits for a signal or belongs to
// another worker.
class LeaseEnded extends Error {
	constructor(reason) {
		super(`the lease has ended: ${reason}`);
		this.name = 'LeaseEnded';
	}
}

// The text that is stored with a failed attempt.
function errorText(error) {
	if (error instanceof RetryIn && error.cause instanceof Error) return errorText(error.cause);
	if (error instanceof Discard || error instanceof RetryIn) return error.message;
	try {
		return String((error instanceof Error && error.stack) || error).replaceAll('\0', '');
	} catch {
		return 'the handler has thrown a value that has no text';
	}
}

module.exports = { Snooze, Discard, RetryIn, LeaseEnded, errorText, interval };
