// Chooses the delay before a failed job is retried.
'use strict';

const { types } = require('util');
const { Discard, RetryIn } = require('./outcomes');
const { interval, refuse } = require('./values');

// Throws a TypeError unless the backoff option of the named job is absent or a plain function.
function checkBackoff(backoff, name) {
	if (backoff == null) return;
	if (typeof backoff !== 'function' || types.isAsyncFunction(backoff)) {
		refuse(backoff, `backoff of "${name}"`, 'a synchronous function (attempt, error) => delay');
	}
}

// Returns retry_in for jobq.fail(), or null for the queue's backoff. Never throws. The server
// checks the syntax and range of the interval.
function retryDelay({ backoff }, run, error, log) {
	if (error instanceof RetryIn) return error.delay;
	if (!backoff || error instanceof Discard) return null;
	try {
		const delay = backoff(run.attempt, error);
		// A promise is refused below, but its unhandled rejection would crash the worker.
		if (types.isPromise(delay)) delay.catch(() => {});
		return delay == null ? null : interval(delay, 'the result of backoff');
	} catch (err) {
		log.job('error', run, "uses the queue's backoff: its backoff function failed", { err });
		return null;
	}
}

// Logs that the server refused a retry delay with this error.
function logRefusedDelay(run, err, log) {
	log.job('error', run, "uses the queue's backoff: its retry delay is invalid", { err });
}

module.exports = { checkBackoff, retryDelay, logRefusedDelay };
