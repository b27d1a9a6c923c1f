// Runs application middleware around handlers and enqueue calls. The first middleware in a list is
// the outermost.

import type { Awaitable, Unchecked } from '../db/types';
import { throwInvalid } from '../db/values';
import type { Job } from './job';
import type { Lifecycle } from './lifecycle';
import { throwIfOutcome } from './outcomes';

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
 * but not when the job is snoozed, suspended, cancelled or interrupted by a shutdown. Afterwards,
 * `job.outcome` tells these apart. Middleware can replace the payload or fail the attempt, but
 * cannot turn a failure into a success.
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

// Validates a middleware option, and returns a copy of the array.
export function validateMiddleware<T>(chain: readonly T[] = [], option: string): T[] {
	const isValid: boolean =
		Array.isArray(chain) && chain.every((item) => typeof item === 'function');
	return isValid ? [...chain] : throwInvalid(chain, option, 'an array of functions');
}

// Runs work() inside the middleware chain. Unless a middleware throws, the caller gets work()'s own
// result or error, so middleware can't turn a failure into a success, even by forgetting an await.
// next() rethrows an error from work() only if isFailure() returns true for it. onError() sees
// each error before the next middleware does.
export async function runMiddleware<Argument, Result>(
	chain: Middleware<Argument>[],
	argument: Argument,
	work: () => Awaitable<Result>,
	isFailure: (error: unknown) => boolean = () => true,
	onError?: (error: unknown) => void,
): Promise<Result> {
	const levels: Promise<void>[] = [];
	let outcome: Promise<Result> | undefined;
	let finished = false;
	let thrown: unknown; // the innermost error, even if an outer middleware caught it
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
		// Ignore a late next() call. The caller has already received an error and may retry, so the
		// work could end up running twice.
		if (finished) return Promise.resolve();
		const level = enter(depth);
		levels[depth] = level.catch((error) => {
			thrown ??= error;
			onError?.(error);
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

// Runs a handler inside its middleware, and keeps run.outcome up to date for that middleware.
export function runJobMiddleware(
	chain: JobMiddleware[],
	run: Lifecycle,
	job: Job,
	work: () => unknown,
): unknown {
	if (chain.length === 0) return work();
	// After a timeout, the attempt has failed whether the handler returns or throws.
	const timedOut = (options?: ErrorOptions) => new Error(`${job.name} timed out`, options);
	const runHandler = async () => {
		let value;
		try {
			value = await run.scopes.insideHandler(work);
		} catch (cause) {
			throw run.settle(true, cause) === 'timeout' ? timedOut({ cause }) : cause;
		}
		if (run.settle(false) === 'timeout') throw timedOut();
		return value;
	};
	const isFailure = () => run.outcome === 'failed' || run.outcome === 'timeout';
	const onError = (error: unknown) => run.settle(true, error);
	return run.scopes
		.outsideHandler(() => runMiddleware(chain, job, runHandler, isFailure, onError))
		.catch((error: unknown) => {
			throw run.failures.originalError(error); // middleware can have steps too
		});
}
