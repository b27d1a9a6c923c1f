// Chooses the delay before a failed job is retried.

import { types } from 'util';
import type { Registration } from './handlers';
import type { Log } from './log';
import { Discard, RetryIn } from './outcomes';
import type { Run } from './run';
import { interval, refuse } from './values';

// Throws a TypeError unless the backoff option of the named job is absent or a plain function.
export function checkBackoff(backoff: unknown, name: string): void {
	if (backoff == null) return;
	if (typeof backoff !== 'function' || types.isAsyncFunction(backoff)) {
		refuse(backoff, `backoff of "${name}"`, 'a synchronous function (attempt, error) => delay');
	}
}

// Returns retry_in for jobq.fail(), or null for the queue's backoff. Never throws. The server
// checks the syntax and range of the interval.
export function retryDelay(
	{ backoff }: Pick<Registration, 'backoff'>,
	run: Run,
	error: unknown,
	log: Log,
): string | null {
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
export function logRefusedDelay(run: Run, err: unknown, log: Log): void {
	log.job('error', run, "uses the queue's backoff: its retry delay is invalid", { err });
}
