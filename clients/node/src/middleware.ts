// Middleware: the application's code around a job or an enqueue. The first of a list is the
// outermost.

import type { Job } from './job';
import { Snooze, LeaseEnded, throwIfOutcome } from './outcomes';
import type { JobRun } from './run';
import type { Awaitable, Unchecked } from './types';
import { throwInvalid } from './values';

/** A job that is about to be enqueued, as seen by enqueue middleware. */
export interface NewJob {
	/** The job name, which selects the handler. */
	readonly name: string;
	/** The queue name. */
	readonly queue: string;
	/** The payload to store. Middleware can replace it, for example to encrypt it. */
	payload: Unchecked;
	/** The headers to store. Middleware can change them. */
	headers: Record<string, unknown>;
	/**
	 * Whether this is a schedule's template. If so, all of its future jobs get this payload and
	 * these headers.
	 */
	readonly scheduled: boolean;
}

/**
 * Wraps a handler, for example to report errors or set up a per-job context.
 *
 * Call `next()` once, without arguments. It throws if the attempt fails, including after a timeout,
 * but not when the job is snoozed, suspended, cancelled or interrupted by a shutdown. Middleware
 * can replace the payload or fail the attempt, but cannot turn a failure into a success.
 *
 * Each job starts in the async context in which jobq was first loaded. Load jobq at startup: if a
 * request loads it first, jobs inherit that request's `AsyncLocalStorage` stores.
 */
export type JobMiddleware = (job: Job, next: () => Promise<void>) => unknown;

/**
 * Wraps an enqueue or schedule call, and can change payloads and headers.
 *
 * It receives one `NewJob` per payload, and calls `next()` to store them. If you encrypt payloads
 * here, note that keys, steps, signals and results are still stored unencrypted.
 */
export type EnqueueMiddleware = (jobs: NewJob[], next: () => Promise<void>) => unknown;

type Middleware<Argument> = (argument: Argument, next: () => Promise<void>) => unknown;

// Returns a copy of the list that an option has.
export function validateMiddleware<T>(chain: readonly T[] = [], option: string): T[] {
	const isValid: boolean =
		Array.isArray(chain) && chain.every((item) => typeof item === 'function');
	return isValid ? [...chain] : throwInvalid(chain, option, 'an array of functions');
}

// Runs the work inside the middleware, and ends as the work did unless a middleware throws. So none
// can turn a failure into a success, also not by leaving out an await. next() throws only the
// errors for which fails() is true.
export async function runMiddleware<Argument, Result>(
	chain: Middleware<Argument>[],
	argument: Argument,
	work: () => Awaitable<Result>,
	isFailure: (error: unknown) => boolean = () => true,
): Promise<Result> {
	const levels: Promise<void>[] = [];
	let outcome: Promise<Result> | undefined;
	let finished = false;
	let thrown: unknown; // by the innermost failed level, even if an outer one caught it
	const enter = async (depth: number) => {
		if (depth < chain.length) {
			throwIfOutcome(await chain[depth](argument, () => next(depth + 1)));
			return;
		}
		outcome = (async () => work())();
		await outcome.catch((error) => {
			if (isFailure(error)) throw error;
		});
	};
	function next(depth: number): Promise<void> {
		if (depth in levels) throw new Error('middleware called next() twice');
		// The caller has got an error and may try again, so the work must not happen after all.
		if (finished) return Promise.resolve();
		const level = enter(depth);
		levels[depth] = level.catch((error) => {
			thrown ??= error;
		});
		return level;
	}
	try {
		await next(0);
	} finally {
		for (const level of levels) await level;
		finished = true;
	}
	if (outcome !== undefined) return outcome;
	throw thrown ?? new Error('middleware returned without calling next()');
}

// To snooze, to suspend, to be cancelled and to be stopped are no failures.
/** @internal */
export function runJobMiddleware(
	chain: JobMiddleware[],
	run: JobRun,
	job: Job,
	work: () => unknown,
	hasTx = false,
): unknown {
	if (chain.length === 0) return work();
	const isFailure = (error: unknown) =>
		run.abortReason === 'timeout' ||
		!(run.abortReason !== null || error instanceof Snooze || error instanceof LeaseEnded);
	// After a timeout, the attempt has failed however the handler ends.
	const throwIfTimedOut = (options?: ErrorOptions) => {
		if (run.abortReason === 'timeout') throw new Error(`${job.name} timed out`, options);
	};
	const runWithTimeoutCheck = async () => {
		let value;
		try {
			value = await work();
		} catch (cause) {
			throwIfTimedOut({ cause });
			throw cause;
		}
		if (!hasTx) throwIfTimedOut(); // a transaction that has committed has completed the job
		return value;
	};
	return runMiddleware(chain, job, runWithTimeoutCheck, isFailure);
}
