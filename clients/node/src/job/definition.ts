// The public types of a job definition. client/enqueue.ts implements them.

import type { Connection } from '../db/database';
import type { Unchecked } from '../db/types';
import type {
	EnqueueOptions,
	EnqueueManyOptions,
	ScheduleOptions,
	Skipping,
} from './enqueue-options';

/** The job that `perform()` simulates in a unit test. */
export interface PerformOptions<Tx = Unchecked> {
	/** The value of `job.priority`. Defaults to 1000. */
	priority?: number;
	/** The value of `job.enqueuedAt`. Defaults to now. */
	enqueuedAt?: Date;
	/** The value of `job.attempt`. Defaults to 1. */
	attempt?: number;
	/** The value of `job.maxAttempts`. Defaults to 25. */
	maxAttempts?: number;
	/** The value of `job.headers`. */
	headers?: Record<string, unknown> | null;
	/**
	 * Results by step name. These steps are skipped, as if an earlier attempt had completed them.
	 */
	steps?: Record<string, unknown>;
	/**
	 * Signal payloads by name, or a list of name and payload pairs if a name repeats. Each
	 * satisfies one `job.suspend()` call, and any other wait times out. A payload cannot be `null`.
	 */
	signals?: Record<string, unknown> | readonly (readonly [name: string, payload: unknown])[];
	/** The initial value of `job.checkpoint`, for the handler or the first step that asks. */
	checkpoint?: unknown;
	/** Receives each checkpoint that the handler saves. */
	onCheckpoint?: (value: unknown) => void;
	/** Aborts the job. Unless its reason is an `AbortReason`, that counts as a cancellation. */
	signal?: AbortSignal;
	/** The transaction to pass to a transactional handler. */
	tx?: Tx;
}

/**
 * A job definition, created by {@link defineJob}.
 *
 * Share it between the code that enqueues jobs and the workers that run them.
 */
export interface Definition<Payload = Unchecked, Result = unknown> {
	/** The job name, which selects the handler. */
	readonly name: string;
	/** The queue that the jobs are added to. */
	readonly queue: string;
	/**
	 * Adds a job to the queue.
	 *
	 * If `db` is in a transaction, the job commits or rolls back with it. Requires the `enqueue`
	 * privilege. The first enqueue creates the queue, if your role may create queues.
	 *
	 * The payload must survive a round trip through JSON: a `Map` or `NaN` is rejected, and a
	 * `Date` or class instance needs the definition's `parse` function. Integers that a number
	 * cannot hold exactly are represented as `bigint`.
	 *
	 * @param db - The connection, pool or transaction to use.
	 * @param payload - The job's input, stored as JSON.
	 * @param options - Overrides the definition's options.
	 * @returns The job ID. For a duplicate unique key, this is the existing job's ID.
	 * @throws `TypeError` if an option is invalid, the payload contains a NUL character or lone
	 *   surrogate, or `parse` rejects it or doesn't restore its types. Your transaction remains
	 *   usable.
	 */
	enqueue(db: Connection, payload: Payload, options?: EnqueueOptions): Promise<string>;
	/**
	 * Adds a job unless its unique key is taken.
	 *
	 * @param db - The connection, pool or transaction to use.
	 * @param payload - The job's input, stored as JSON.
	 * @returns The job ID, or `null` for a duplicate.
	 */
	enqueue(
		db: Connection,
		payload: Payload,
		options: Skipping<EnqueueOptions>,
	): Promise<string | null>;
	/**
	 * Adds one job per payload, atomically.
	 *
	 * This is much faster than enqueueing in a loop. The transaction and payload rules of
	 * `enqueue()` apply.
	 *
	 * @param db - The connection, pool or transaction to use.
	 * @param payloads - One payload per job.
	 * @param options - Options for all jobs, or lists with one value per job.
	 * @returns The job IDs in payload order.
	 */
	enqueueMany(
		db: Connection,
		payloads: Payload[],
		options?: EnqueueManyOptions,
	): Promise<string[]>;
	/**
	 * Adds one job per payload, skipping those whose unique key is taken.
	 *
	 * @param db - The connection, pool or transaction to use.
	 * @param payloads - One payload per job.
	 * @returns The job IDs in payload order, with `null` for each duplicate.
	 */
	enqueueMany(
		db: Connection,
		payloads: Payload[],
		options: Skipping<EnqueueManyOptions>,
	): Promise<(string | null)[]>;
	/**
	 * Opens a batch, with this job as the callback.
	 *
	 * Enqueue the members with the `batch` option, and then call `closeBatch`. The callback job
	 * starts once the batch is closed and all members have completed.
	 *
	 * @param db - The connection, pool or transaction to use.
	 * @param payload - The job's input, stored as JSON.
	 * @param options - Enqueue options for the callback job.
	 * @returns The batch ID, which is also the callback job's ID.
	 */
	openBatch(db: Connection, payload: Payload, options?: EnqueueOptions): Promise<string>;
	/**
	 * Creates or updates a cron schedule that enqueues this job.
	 *
	 * It is safe to call on every application start, because it replaces the schedule with the same
	 * name. Scheduled jobs have no delay or unique key. After downtime, the last missed run is
	 * made up, unless you set `missed`.
	 *
	 * Requires the `manage` privilege. An invalid expression or time zone fails with SQLSTATE
	 * 22023.
	 *
	 * @param db - The connection, pool or transaction to use.
	 * @param cron - Five cron fields, as in `'30 2 * * mon-fri'`, or a form such as
	 *   `'every 30 seconds'`.
	 * @param payload - The job's input, stored as JSON.
	 * @param options - The time zone, which defaults to UTC, and other `ScheduleOptions`.
	 * @throws If you pass no `name`, and another queue has a schedule named after this job, or
	 *   this process has already declared a different schedule for it without a name.
	 */
	schedule(
		db: Connection,
		cron: string,
		payload: Payload,
		options?: ScheduleOptions,
	): Promise<void>;
	/**
	 * Calls the handler without a database, for unit tests.
	 *
	 * Register the handler with `worker.handle()` first. That worker does not need to run. Child
	 * jobs run one at a time, middleware is skipped, and handler errors propagate to the caller.
	 * Nothing is retried or replayed, so a step's first error is final.
	 *
	 * @param payload - The job's input, stored as JSON.
	 * @param options - The job properties, steps and signals to simulate.
	 * @returns The handler's result.
	 * @throws `ResultDropped` if that result could not be stored as JSON.
	 */
	perform(payload: Payload, options?: PerformOptions): Promise<Result>;
}
