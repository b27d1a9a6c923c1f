// The public type of defineJob()'s options.

import type { Interval, Unchecked } from '../db/types';
import type { EnqueueOptions } from './enqueue-options';
import type { EnqueueMiddleware, JobMiddleware } from './middleware';
import type { Discard, RetryIn } from './outcomes';

/**
 * Options for a job definition. Enqueue options set here are defaults that a call can override.
 *
 * `maxAttempts` and `timeout` also apply to the jobs that this definition's handler receives from
 * other producers, such as SQL, unless those jobs have their own.
 */
export interface DefineOptions<Payload> extends Pick<
	EnqueueOptions,
	| 'priority'
	| 'maxAttempts'
	| 'timeout'
	| 'expiresIn'
	| 'onConflict'
	| 'uniqueFor'
	| 'delay'
	| 'maxDelay'
> {
	/**
	 * The queue name. The first enqueue creates the queue, if your role may create queues.
	 *
	 * With a pattern such as `'mail*'`, the handler serves every matching queue, but the definition
	 * cannot enqueue jobs.
	 */
	queue: string;
	/**
	 * Computes the job's rate limit cost from its payload. Return `null` for the default of 1.
	 * Returning `undefined` is an error.
	 */
	cost?: (payload: Payload) => number | null;
	/**
	 * Computes the job's group key from its payload. Return `null` for no group. Returning
	 * `undefined` is an error.
	 */
	groupKey?: (payload: Payload) => string | number | bigint | null;
	/**
	 * Computes the job's deduplication key from its payload. Return `null` for no key. Returning
	 * `undefined` is an error.
	 *
	 * The definition or the call must also set `onConflict` or `uniqueFor`. With `'keep'`, a
	 * duplicate is dropped, and the job that has the key may run without seeing your transaction.
	 * With `'replace'`, a job always runs after your commit, but transactions that enqueue the same
	 * key wait for each other.
	 */
	uniqueKey?: (payload: Payload) => string | number | bigint | null;
	/**
	 * Validates and converts the stored JSON before the handler receives it, as a Zod schema's
	 * `parse` does. Use it to restore a `Date` or class instance. An error fails only that job.
	 * It must be synchronous.
	 *
	 * Enqueueing also calls it, before any middleware, and refuses the payload if it throws or if a
	 * value such as a `Date` comes back as another type. The original payload is stored.
	 */
	parse?: (payload: Unchecked) => Payload;
	/**
	 * Chooses the delay before a failed job is retried. It gets the number of attempts used and the
	 * thrown value. The count starts at 1, and again after each new workflow step. It returns
	 * milliseconds or an interval such as '5 min', or nothing to use the queue's backoff. If it
	 * throws or returns an invalid delay, the worker logs that and uses the queue's backoff.
	 *
	 * To give up, return or throw a `Discard`: the job is marked dead with the handler's error. If
	 * the error came from a step, that step throws `StepFailed` first.
	 *
	 * It must not be async, and is not called for RetryIn, Snooze, Discard, a timeout or an expired
	 * lease.
	 *
	 * With inSubprocess(), the error is a plain Error with the original's string, number and
	 * boolean properties, so check its name or code instead of using instanceof.
	 */
	backoff?: (attempt: number, error: Unchecked) => Interval | RetryIn | Discard | null | void;
	/**
	 * Middleware around every enqueue, including batches, schedules and child jobs. The first is
	 * the outermost.
	 */
	aroundEnqueue?: readonly EnqueueMiddleware[];
	/**
	 * Middleware around the handler, inside the worker's middleware. The first is the outermost.
	 * `perform` skips it.
	 */
	aroundJob?: readonly JobMiddleware[];
}
