/** A duration: a number of milliseconds, or a PostgreSQL interval such as `'5 minutes'`. */
export type Interval = string | number;

/**
 * Your application's connection, pool or transaction.
 *
 * Objects from pg, postgres.js, Prisma, Drizzle, Knex, Kysely and TypeORM work directly. For
 * another driver, pass an object whose `query(text, values)` returns the rows, or an object with
 * `rows`. Calls take part in the connection's transaction, and database errors come from your
 * driver.
 */
export type Connection =
	| { query(text: string, values: any[]): any }
	| { unsafe(text: string, values: any[]): any }
	| { $queryRawUnsafe(text: string, ...values: any[]): any }
	| { execute(statement: any): any }
	| { raw(text: string, values: any[]): any }
	| { executeQuery(query: any): any };

/**
 * Options for `enqueue` and `openBatch`. They override the definition's defaults. Pass `null` to
 * turn off a default.
 */
export interface EnqueueOptions {
	/** The job's priority, from -32768 to 32767. Lower numbers start first. Defaults to 1000. */
	priority?: number | null;
	/**
	 * How long to wait before the job can start. Defaults to no delay. Cannot be combined with
	 * `runAt`.
	 */
	delay?: Interval | null;
	/**
	 * The earliest time at which the job can start. A past time means now. Cannot be combined with
	 * `delay`.
	 */
	runAt?: Date | string;
	/**
	 * The job's group, up to 256 bytes. Within a queue, jobs with the same key run one at a time in
	 * commit order (a FIFO group), unless the queue sets `groupConcurrency`. Defaults to no group.
	 */
	groupKey?: string | null;
	/**
	 * The key that deduplicates jobs, up to 256 bytes. While a job is waiting or running, no other
	 * job with its key is added to the queue. See `onConflict`.
	 */
	uniqueKey?: string | null;
	/**
	 * What happens if the unique key is taken:
	 *
	 * - `'keep'` (the default) returns the existing job's ID.
	 * - `'replace'` updates the waiting job's content and start time. If that job is running or has
	 *   begun a workflow, a new job is added instead.
	 * - `'error'` fails with SQLSTATE 42710.
	 * - `'skip'` adds nothing, and returns `null` as the ID. See {@link Skipping}.
	 */
	onConflict?: 'keep' | 'replace' | 'error';
	/**
	 * How long the unique key stays reserved after the enqueue, even if the job finishes sooner.
	 * Use it to throttle jobs. Requires a unique key.
	 */
	uniqueFor?: Interval | null;
	/**
	 * The longest time that repeated `'replace'` enqueues can postpone a job, counted from its
	 * first enqueue. Use it to bound debouncing. Defaults to no limit.
	 */
	maxDelay?: Interval | null;
	/**
	 * The maximum number of attempts, including the first. Completing a workflow step resets the
	 * count. A job defaults to its queue's setting, which is 25 unless changed.
	 */
	maxAttempts?: number | null;
	/**
	 * The time limit for each attempt, after which the attempt fails. A job defaults to its queue's
	 * setting, which is no limit unless changed.
	 */
	timeout?: Interval | null;
	/**
	 * The job's time to live (TTL): it expires if it is still waiting after this time. Must be
	 * longer than any delay. By default, jobs do not expire.
	 */
	expiresIn?: Interval | null;
	/**
	 * The job's metadata, such as a trace or tenant ID, stored as a JSON object. Handlers read it
	 * from `job.headers`.
	 */
	headers?: Record<string, unknown>;
	/**
	 * The IDs of the jobs that this job depends on, from any queue. It stays pending until all of
	 * them have completed.
	 */
	after?: string[];
	/**
	 * What happens if a dependency finishes without completing: `'wait'` (the default) leaves this
	 * job pending, `'cancel'` cancels it, and `'run'` treats the dependency as completed.
	 */
	afterDead?: 'wait' | 'cancel' | 'run';
	/** The batch to add the job to, using the ID from `openBatch()`. */
	batch?: string;
	/**
	 * The lease duration for the job's group, when the lease starts with this job. Defaults to the
	 * group's or queue's setting.
	 */
	groupLease?: Interval;
	/** How much each attempt counts against the queue's and group's rate limits. Defaults to 1. */
	cost?: number | null;
}

/** Options for `job.run()` and `job.runMany()`. They apply to every child job. */
export type ChildOptions = Omit<EnqueueOptions, `after${string}` | 'maxDelay' | 'batch'>;

/** Options for `enqueueMany`. They apply to all jobs, except those with one value per payload. */
export interface EnqueueManyOptions extends Omit<
	EnqueueOptions,
	'uniqueKey' | 'headers' | 'cost'
> {
	/** The cost of each job, in payload order. */
	costs?: (number | null)[];
	/** The group key of each job, in payload order. Use `null` for a job without a group. */
	groupKeys?: (string | null)[];
	/** The unique key of each job, in payload order. Use `null` for a job without a key. */
	uniqueKeys?: (string | null)[];
	/** The headers of each job, in payload order. */
	headers?: (Record<string, unknown> | null)[];
}

/** Enqueue options with `onConflict: 'skip'`, which returns `null` as the ID of a duplicate. */
export type Skipping<Options> = Omit<Options, 'onConflict'> & { onConflict: 'skip' };

/** Options for a cron schedule and the jobs that it enqueues. */
export interface ScheduleOptions extends Pick<
	EnqueueOptions,
	'priority' | 'maxAttempts' | 'groupKey' | 'timeout' | 'expiresIn' | 'headers' | 'cost'
> {
	/** The schedule's name. Defaults to the job name, so set it if a job has several schedules. */
	name?: string;
	/** The time zone of the cron expression, such as `'Europe/Berlin'`. Defaults to UTC. */
	timezone?: string;
	/**
	 * What a schedule does about runs missed during downtime: `'skip'` (the default) drops them,
	 * `'last'` enqueues one job, and `'all'` enqueues one per run, up to the latest 100.
	 */
	missed?: 'skip' | 'last' | 'all';
	/**
	 * What a schedule does while its previous job is unfinished: `'allow'` (the default) enqueues
	 * another, and `'skip'` skips the run. Skipping cannot be combined with catching up on `'all'`
	 * missed runs.
	 */
	overlap?: 'allow' | 'skip';
	/**
	 * The maximum random delay added to each scheduled job, to spread the load. Defaults to none.
	 */
	jitter?: Interval;
	/**
	 * Whether the schedule enqueues jobs. Defaults to `true`. Enabling a schedule does not resume
	 * it if it is paused.
	 */
	enabled?: boolean;
	/**
	 * What happens if a schedule with this name exists: `'replace'` (the default) updates it,
	 * `'keep'` leaves it unchanged, and `'error'` fails with SQLSTATE 42710.
	 */
	onConflict?: 'replace' | 'keep' | 'error';
}

/** The job that `perform()` simulates in a unit test. */
export interface PerformOptions<Tx = any> {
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
	 * satisfies one `job.suspend()` call, and any other wait times out.
	 */
	signals?: Record<string, unknown> | readonly (readonly [name: string, payload: unknown])[];
	/** The value of `job.signal`, for testing cancellation. */
	signal?: AbortSignal;
	/** The transaction to pass to a transactional handler. */
	tx?: Tx;
}

/**
 * A job definition, created by {@link defineJob}.
 *
 * Share it between the code that enqueues jobs and the workers that run them.
 */
export interface Definition<Payload = any, Result = unknown> {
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
	 * @throws `TypeError` if an option is invalid, or the payload contains a NUL character or lone
	 *   surrogate. Your transaction remains usable.
	 */
	enqueue(db: Connection, payload: Payload, options?: EnqueueOptions): Promise<string>;
	/**
	 * Adds a job unless its unique key is taken.
	 *
	 * @param db - The connection, pool or transaction to use.
	 * @param payload - The job's input, stored as JSON.
	 * @returns The job ID, or `null` for a duplicate.
	 */
	enqueue(db: Connection, payload: Payload, options: Skipping<EnqueueOptions>): Promise<string | null>;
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
	enqueueMany(db: Connection, payloads: Payload[], options: Skipping<EnqueueManyOptions>): Promise<(string | null)[]>;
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
	 * name. Scheduled jobs have no delay or unique key. Runs missed during downtime are skipped
	 * unless you set `missed`.
	 *
	 * Requires the `manage` privilege. An invalid expression or time zone fails with SQLSTATE
	 * 22023.
	 *
	 * @param db - The connection, pool or transaction to use.
	 * @param cron - Five cron fields, as in `'30 2 * * mon-fri'`, or a form such as
	 *   `'every 30 seconds'`.
	 * @param payload - The job's input, stored as JSON.
	 * @param options - The time zone, which defaults to UTC, and other `ScheduleOptions`.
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
	 *
	 * @param payload - The job's input, stored as JSON.
	 * @param options - The job properties, steps and signals to simulate.
	 * @returns The handler's result.
	 */
	perform(payload: Payload, options?: PerformOptions): Promise<Result>;
}

/** Options for a job definition. Enqueue options set here are defaults that a call can override. */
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
	/** The queue name. The first enqueue creates the queue, if your role may create queues. */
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
	 */
	uniqueKey?: (payload: Payload) => string | number | bigint | null;
	/**
	 * Validates and converts the stored JSON before the handler receives it, as a Zod schema's
	 * `parse` does. Use it to restore a `Date` or class instance. An error fails only that job.
	 */
	parse?: (payload: any) => Payload;
	/**
	 * Chooses the delay before a failed job is retried. It gets the number of the failed attempt,
	 * starting at 1, and the thrown value. It returns milliseconds or an interval such as '5 min',
	 * or nothing to use the queue's backoff. If it throws or returns an invalid delay, the worker
	 * logs that and uses the queue's backoff.
	 *
	 * It must not be async, and is not called for RetryIn, Snooze, Discard, a timeout or an expired
	 * lease.
	 *
	 * With inSubprocess(), the error is a plain Error with the original's string, number and
	 * boolean properties, so check its name or code instead of using instanceof.
	 */
	backoff?: (attempt: number, error: any) => Interval | null | undefined;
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

/**
 * Defines a kind of job, which you can then enqueue and register a handler for.
 *
 * `Result` is what the handler must return, and what `job.run()` gives to a parent. Results are
 * stored as JSON, so declare a timestamp as a string, not a `Date`. If you use OpenTelemetry, each
 * job's trace is automatically linked to the trace that enqueued it.
 *
 * @param name - The job name. A handler for `'*'` receives the queue's jobs that have no other
 *   handler, including unnamed jobs.
 * @param options - The queue, and defaults for every job.
 */
export function defineJob<Payload = any, Result = unknown>(
	name: string,
	options: DefineOptions<Payload>,
): Definition<Payload, Result>;

/**
 * Closes a batch, so that its callback job starts once all members have completed.
 *
 * @param db - The connection, pool or transaction to use.
 * @param batch - The ID from `openBatch`.
 * @returns `true`, or `false` if the batch was already closed.
 */
export function closeBatch(db: Connection, batch: string): Promise<boolean>;

/**
 * Sends a signal to a job, which receives it in `job.suspend()`.
 *
 * A signal that arrives early is kept until the job waits for it. Requires the `manage` privilege,
 * or `enqueue` if your role enqueued the job.
 *
 * @param db - The connection, pool or transaction to use.
 * @param job - The job ID.
 * @param name - The signal name.
 * @param payload - Any JSON value. Without one, the job receives `true`.
 * @param options.uniqueKey - Deduplicates signals with this name. Set it if the sender may retry,
 *   as webhooks do.
 * @returns `'woken'` if the job was waiting for the signal, `'kept'` if it was stored for later
 *   (also for a dead job), `'duplicate'` for a repeated unique key, or `'not_found'` if the job has
 *   finished or does not exist.
 */
export function signal(
	db: Connection,
	job: string,
	name: string,
	payload?: unknown,
	options?: { uniqueKey?: string },
): Promise<'woken' | 'kept' | 'duplicate' | 'not_found'>;

/** A record of one failed attempt. */
export interface Failure {
	/** The attempt number, starting at 1. */
	attempt: number;
	/** The error message, if any. */
	error: string;
	/** The name of the worker that took the job. */
	worker: string;
	/** When the attempt started, if known. */
	startedAt: Date | null;
	/** When the attempt failed. */
	finishedAt: Date;
}

/** A snapshot of a job, as returned by `getJob` and `listJobs`. */
export interface JobInfo {
	/** The job ID. */
	id: string;
	/** The queue name. */
	queue: string;
	/** The job name, which selects the handler. */
	name: string | null;
	/**
	 * One of `'ready'`, `'delayed'`, `'suspended'`, `'pending'`, `'active'`, `'completed'`,
	 * `'dead'`, `'cancelled'` or `'expired'`.
	 */
	state: string;
	/** Whether the job is completed, dead, cancelled or expired. */
	ended: boolean;
	/** The job's input. Unset for a finished job if its queue does not keep payloads. */
	payload: any;
	/** The metadata that was enqueued with the job. */
	headers: Record<string, unknown> | null;
	/** The job's priority. Lower numbers start first. */
	priority: number | null;
	/** The job's group key, if any. */
	groupKey: string | null;
	/** The job's deduplication key, if any. */
	uniqueKey: string | null;
	/** The number of attempts so far, including a running one. */
	attempt: number;
	/** The maximum number of attempts, including the first. */
	maxAttempts: number | null;
	/** The name of the worker that took the job. */
	worker: string | null;
	/** The latest progress value that the handler reported. */
	progress: any;
	/** The handler's return value, if the job has completed. */
	result: any;
	/** The most recent error message, if any. */
	lastError: string | null;
	/**
	 * The error with its variable parts removed, for grouping and filtering. Only set for dead
	 * jobs.
	 */
	errorKind: string | null;
	/** The job's failed attempts. */
	failures: Failure[];
	/** When the job was enqueued, by the server's clock. Retries do not change it. */
	enqueuedAt: Date;
	/** When a delayed job is due, or a suspended job's wait times out. */
	runAt: Date | null;
	/** When the current or last attempt started. Unset while the job is waiting. */
	startedAt: Date | null;
	/** When the job finished, if it has. */
	finishedAt: Date | null;
}

/**
 * Fetches a job's state, progress, result and errors.
 *
 * @param db - The connection, pool or transaction to use.
 * @param id - The job ID.
 * @returns The job, or `null` if it never existed or has been deleted from the history.
 */
export function getJob(db: Connection, id: string): Promise<JobInfo | null>;

/** A set of filters for `listJobs` and `listJobsPage`. A job must match all of them. */
export interface ListJobsOptions {
	/**
	 * Only jobs in this state: `'ready'`, `'delayed'`, `'suspended'`, `'pending'`, `'active'`,
	 * `'dead'`, `'completed'`, `'cancelled'`, `'expired'`, or `'finished'` for the last three.
	 * Defaults to all states.
	 */
	state?: keyof JobCounts | 'completed' | 'cancelled' | 'expired' | 'finished' | 'all';
	/** Only jobs with this name. */
	name?: string;
	/** Only jobs in this group. */
	groupKey?: string;
	/** Only jobs whose payload contains this JSON value, as with PostgreSQL's `@>` operator. */
	has?: unknown;
	/** Only jobs with this text in a string or number of the payload, ignoring case. */
	hasText?: string;
	/** Only jobs with this error kind. Requires the state `'dead'`. */
	errorKind?: string;
	/** Jobs per page, from 1 to 1000. Defaults to 100. */
	pageSize?: number;
	/**
	 * The cursor from the previous page, for the same queue and filters. Omit it for the first
	 * page.
	 */
	cursor?: string | null;
}

/**
 * Iterates over a queue's jobs, fetching pages as needed.
 *
 * Jobs are listed state by state: waiting jobs roughly in the order in which they will run, and
 * dead and finished jobs newest first. Requires the `read` privilege.
 *
 * The list is not a snapshot. A job whose state, priority or start time changes can be missed or
 * repeated, so collect the jobs before you alter them.
 *
 * @param db - The connection, pool or transaction to use.
 * @param queue - The queue name.
 */
export function listJobs(
	db: Connection,
	queue: string,
	options?: ListJobsOptions,
): AsyncGenerator<JobInfo, void>;

/**
 * Fetches one page of `listJobs`, for pagination in an API or web page.
 *
 * @param db - The connection, pool or transaction to use.
 * @param queue - The queue name.
 * @returns The jobs and the next cursor, which is `null` after the last page. Only the last page
 *   can be short or empty.
 */
export function listJobsPage(
	db: Connection,
	queue: string,
	options?: ListJobsOptions,
): Promise<{ jobs: JobInfo[]; cursor: string | null }>;

/**
 * Looks up a waiting, active or dead job by its unique key.
 *
 * @param db - The connection, pool or transaction to use.
 * @param queue - The queue name.
 * @param uniqueKey - The key that the job was enqueued with.
 * @returns The job ID, or `null` if there is no such job.
 */
export function findJob(db: Connection, queue: string, uniqueKey: string): Promise<string | null>;

/**
 * Cancels a waiting job, or asks a running job to stop.
 *
 * A running handler is notified at the next heartbeat, within 10 seconds by default, and may still
 * complete. Child jobs and batch members are cancelled too. Requires the `manage` privilege, or
 * `enqueue` if your role enqueued the job.
 *
 * @param db - The connection, pool or transaction to use.
 * @param id - The job ID.
 * @returns `'cancelled'` if the job was waiting, `'active'` if it was asked to stop, `'finished'`
 *   if it had already finished, or `'not_found'`.
 */
export function cancel(
	db: Connection,
	id: string,
): Promise<'cancelled' | 'active' | 'finished' | 'not_found'>;

/**
 * Makes a dead or delayed job ready to run now. For a completed job, use `rerun`.
 *
 * @param db - The connection, pool or transaction to use.
 * @param id - The job ID.
 * @returns Whether the job was made ready. This is `false` for jobs in any other state.
 */
export function retry(db: Connection, id: string): Promise<boolean>;

/**
 * Enqueues a copy of a completed, cancelled or expired job.
 *
 * The call fails if the job is in another state, had dependencies, or no longer has its payload.
 *
 * @param db - The connection, pool or transaction to use.
 * @param id - The job ID.
 * @returns The new job's ID.
 */
export function rerun(db: Connection, id: string): Promise<string>;

/**
 * Waits until a job is completed, dead, cancelled or expired.
 *
 * Commit the transaction that enqueued the job first, or the job cannot start. This function polls
 * the database. A failed job is returned normally, so check its state.
 *
 * @param db - The connection, pool or transaction to use.
 * @param id - The job ID.
 * @param options.timeout - How long to wait, in milliseconds. Defaults to 30000.
 * @returns The job, or `null` if it does not exist.
 * @throws If the timeout passes first. Its `name` is `'TimeoutError'`.
 */
export function waitJob(
	db: Connection,
	id: string,
	options?: { timeout?: number },
): Promise<JobInfo | null>;

/** Selects the jobs that {@link retryDeadJobs} retries. */
export interface RetryDeadJobsOptions {
	/** Retry only these jobs. An empty list matches none. */
	jobIds?: readonly string[];
	/** Retry only jobs with this `errorKind`, as found in `JobInfo`. */
	errorKind?: string;
	/** The maximum number of jobs to retry. The default and upper limit is 1,000,000. */
	maxJobs?: number;
	/**
	 * Whether workflows keep their completed steps. With `false`, every step runs again. Defaults
	 * to `true`.
	 */
	keepSteps?: boolean;
}

/**
 * Retries a queue's dead jobs with a fresh set of attempts.
 *
 * Jobs keep their IDs and failure history. Jobs that are locked, or whose unique key is in use, are
 * skipped: see the SQL function `jobq.redrive`. Passing `null` as an option is an error.
 *
 * @param db - The connection, pool or transaction to use.
 * @param queue - The queue name.
 * @returns The number of jobs retried.
 */
export function retryDeadJobs(
	db: Connection,
	queue: string,
	options?: RetryDeadJobsOptions,
): Promise<number>;

/**
 * Permanently deletes waiting, dead or finished jobs, including their history.
 *
 * @param db - The connection, pool or transaction to use.
 * @param ids - The job IDs.
 * @returns One status per ID, in order: `'ok'`, `'not_found'`, or `'active'` for a running job,
 *   which is not deleted.
 */
export function deleteJobs(
	db: Connection,
	ids: readonly string[],
): Promise<('ok' | 'active' | 'not_found')[]>;

/**
 * Changes a waiting or dead job. A dead job stays dead.
 *
 * Pass at least one change. The call fails with SQLSTATE 42704 if the job does not exist, or 55000
 * if it is running or finished.
 *
 * @param db - The connection, pool or transaction to use.
 * @param id - The job ID.
 * @param changes.payload - The new payload. It is stored without running middleware.
 * @param changes.priority - The new priority. Lower numbers start first.
 * @param changes.runAt - The new start time. A past time means now.
 * @param changes.maxAttempts - The new attempt limit.
 */
export function alterJob(
	db: Connection,
	id: string,
	changes: { payload?: unknown; priority?: number; runAt?: Date | string; maxAttempts?: number },
): Promise<void>;

/** A finding from `explainJob`, such as the reason why a job is waiting. */
export interface Explanation {
	/** A machine-readable identifier, such as `'queue_paused'`. */
	kind: string;
	/** A human-readable description. */
	message: string;
	/** A SQL statement that would help, if there is one. */
	fix: string | null;
}

/**
 * Explains why a job is not running, or which worker is running it.
 *
 * @param db - The connection, pool or transaction to use.
 * @param id - The job ID.
 * @returns A list of findings, each with a suggested fix if there is one.
 */
export function explainJob(db: Connection, id: string): Promise<Explanation[]>;

/** A line in the job log, as delivered by `follow`. */
export interface LogLine {
	/** The line number. Pass it as `startAfter` to resume after this line. */
	lineNo: number;
	/** The attempt number, starting at 1. */
	attempt: number;
	/** A counter that increases whenever the handler restarts, even within the same attempt. */
	run: number;
	/** When the line was logged. */
	at: Date;
	/** The value that the handler logged. */
	line: any;
}

/**
 * Streams the job log until the job finishes.
 *
 * Iterate with `for await`. All followers on the same pool share one query, which runs ten times a
 * second. If the job does not exist, the stream is empty.
 *
 * @param db - A pool.
 * @param id - The job ID.
 * @param options.startAfter - The last line number that you have already seen. Defaults to 0.
 * @param options.signal - Stops the stream when aborted.
 */
export function follow(
	db: Connection,
	id: string,
	options?: { startAfter?: number | string; signal?: AbortSignal },
): AsyncGenerator<LogLine, void>;

/**
 * The events that a queue can publish. `'failed'` is followed by `'retrying'` or `'dead'`, and
 * `'lost'` means that the subscriber has missed events.
 */
export type EventName =
	| 'waiting'
	| 'active'
	| 'suspended'
	| 'completed'
	| 'failed'
	| 'retrying'
	| 'dead'
	| 'cancelled'
	| 'expired'
	| 'deleted'
	| 'group_blocked'
	| 'group_unblocked'
	| 'dead_alert'
	| 'lost';

/** A queue event from `subscribe`. Fields that do not apply to the event are `null`. */
export interface Event {
	/** The event's position in the stream. Later events have higher positions. */
	position: number;
	/** When the change was committed. */
	at: Date;
	/** The queue name. */
	queue: string | null;
	/** The event name, such as `'completed'`, `'retrying'`, `'dead'` or `'lost'`. */
	event: EventName;
	/** The job ID. */
	jobId: string | null;
	/** The job name, truncated to 120 bytes. */
	name: string | null;
	/** The job's attempt count. */
	attempt: number | null;
	/** The maximum number of attempts, including the first. */
	maxAttempts: number | null;
	/**
	 * The time until the job can start, or until a suspended job's wait times out, in milliseconds.
	 */
	delay: number | null;
	/** The job's group key, truncated to 127 bytes. */
	groupKey: string | null;
	/** The error of a `'failed'`, `'retrying'` or `'dead'` event, truncated to 192 bytes. */
	error: string | null;
	/**
	 * For `'lost'`, the most events that may be missing, if known. For `'dead_alert'`, the number
	 * of dead jobs.
	 */
	count: number | null;
	/** How long the attempt ran, in milliseconds. */
	duration: number | null;
	/** The job's result, for a `'completed'` event. */
	result: any;
}

/**
 * Subscribes to a queue's events, starting now.
 *
 * Enable them first with the queue's `events` setting. The call fails if the queue publishes no
 * events, or not the ones you ask for. It polls like {@link follow}.
 *
 * Subscriptions work behind a pooler and survive server restarts, but events are not durable. If a
 * restart or a slow reader causes a gap, you receive a `'lost'` event regardless of your filter.
 *
 * @param db - A pool.
 * @param queue - The queue name.
 * @param options.events - The events to receive. Defaults to all that the queue publishes.
 * @param options.signal - Stops the stream when aborted.
 */
export function subscribe(
	db: Connection,
	queue: string,
	options?: { events?: readonly EventName[]; signal?: AbortSignal },
): Promise<AsyncGenerator<Event, void>>;

/** Holds the number of jobs in each state, for one queue. */
export type JobCounts = {
	/** Jobs waiting for a worker, or for their turn in a group. */
	ready: number;
	/** Jobs waiting for their start time or next retry. */
	delayed: number;
	/** Jobs waiting for a signal or for child jobs. */
	suspended: number;
	/** Jobs waiting for dependencies or batch members. */
	pending: number;
	/** Jobs that a worker has claimed. */
	active: number;
	/** Jobs that have failed permanently. */
	dead: number;
};

/**
 * Counts a queue's jobs by state.
 *
 * @param db - The connection, pool or transaction to use.
 * @param queue - The queue name.
 * @returns The counts, which are all 0 if the queue does not exist yet.
 * @throws If your role can neither see the queue nor create it (SQLSTATE 42704).
 */
export function countJobs(db: Connection, queue: string): Promise<JobCounts>;

/**
 * A queue's configuration. Durations are returned in milliseconds, and unset values as `null`. When
 * you change a duration, you can also pass an interval such as `'5 minutes'`.
 */
export interface QueueSettings<Duration = number> {
	/**
	 * The maximum number of attempts per job, including the first. Completing a workflow step
	 * resets the count. Defaults to 25.
	 */
	maxAttempts: number;
	/**
	 * How long a job stays assigned to a worker without a heartbeat. This determines how soon a
	 * crashed worker's jobs run again, not how long a job may run. Defaults to 30 seconds.
	 */
	lease: Duration;
	/** The time limit for each attempt, regardless of heartbeats. Defaults to no limit. */
	timeout: Duration | null;
	/**
	 * How the queue's retry delay grows: `'fixed'`, `'linear'`, `'exponential'` or
	 * `'exponential_jitter'` (the default).
	 */
	backoff: 'fixed' | 'linear' | 'exponential' | 'exponential_jitter';
	/** The queue's first retry delay. Defaults to 1 second. */
	backoffBase: Duration;
	/**
	 * The queue's longest retry delay. Defaults to 10 minutes, or `backoffBase` if that is longer.
	 */
	backoffCap: Duration | null;
	/** How many of the queue's jobs may run at once across all workers. Defaults to no limit. */
	concurrency: number | null;
	/**
	 * How many jobs may start per `rateInterval` across all workers. Starts are evenly spaced and
	 * weighted by job cost. Defaults to no limit.
	 */
	rateLimit: number | null;
	/** The period for `rateLimit`. Defaults to 1 second. */
	rateInterval: Duration | null;
	/**
	 * How many jobs may start at once after an idle period. Defaults to what the rate limit allows
	 * in 20 milliseconds, and at least 1.
	 */
	rateBurst: number | null;
	/**
	 * How long the queue keeps completed, cancelled and expired jobs. Zero keeps none, and 100
	 * years keeps them forever. Defaults to 1 day.
	 */
	keepCompleted: Duration;
	/**
	 * How long the queue keeps dead jobs before deleting them. A job that blocks a FIFO group is
	 * not deleted. Defaults to 30 days.
	 */
	keepDead: Duration;
	/**
	 * The queue that receives a new job whenever a job dies. It must exist, and needs its own
	 * handler. Defaults to none.
	 */
	deadLetterQueue: string | null;
	/**
	 * The size limit in bytes for each payload, set of headers, result, progress value and signal.
	 * Defaults to 262,144 (256 KiB).
	 */
	maxPayloadBytes: number;
	/**
	 * How many jobs per group may run at once across all workers. This turns the queue's FIFO
	 * groups into parallel groups, which do not preserve order. Unset by default.
	 */
	groupConcurrency: number | null;
	/** How many jobs per group may start per `groupRateInterval`. Defaults to no limit. */
	groupRateLimit: number | null;
	/** The period for `groupRateLimit`. Defaults to 1 second. */
	groupRateInterval: Duration | null;
	/** The lease duration for jobs in groups. Defaults to `lease`. */
	groupLease: Duration | null;
	/**
	 * The backlog size above which a group counts as big and is scheduled separately, so that it
	 * does not delay other groups. Unset by default.
	 */
	isolateAbove: number | null;
	/**
	 * The name under which several queues share their concurrency and rate limits. Requires
	 * `concurrency` or `rateLimit`. By default, limits are not shared.
	 */
	limitName: string | null;
	/**
	 * Whether to protect low-priority jobs from starvation: one claim in eight then serves the
	 * priority whose next job is the oldest. Defaults to `false`.
	 */
	aging: boolean;
	/**
	 * Whether to send a PostgreSQL NOTIFY on the channel `jobq_<queue>` when there is work. This
	 * library's workers do not need it. Defaults to `false`.
	 */
	notify: boolean;
	/**
	 * Whether finished jobs keep their payloads, which `rerun` needs. Dead jobs always do. Defaults
	 * to `true`.
	 */
	keepPayload: boolean;
	/**
	 * The names of the events that the queue publishes for `subscribe`. Include `'all'` for every
	 * event. Defaults to none.
	 */
	events: string[] | null;
	/** The number of dead jobs that triggers an alert. Defaults to no alert. */
	alertDead: number | null;
	/** The time window for `alertDead`. By default, all of the queue's dead jobs count. */
	alertDeadInterval: Duration | null;
	/**
	 * What a FIFO group does while a job waits for its retry: `'hold'` (the default) preserves the
	 * order, and `'pass'` lets later jobs run.
	 */
	onRetry: 'hold' | 'pass';
	/**
	 * Whether a worker crash uses up an attempt. With `'fail'`, it does. With `'retry'`, it does
	 * not, but five crashes in a row mark the job dead. The default, `'auto'`, means `'fail'` for
	 * jobs limited to one attempt, and otherwise `'retry'`.
	 */
	onCrash: 'auto' | 'retry' | 'fail';
	/**
	 * What a FIFO group does when a job dies: `'block'` (the default) waits for `unblockGroup`, and
	 * `'skip'` continues with the next job.
	 */
	onDead: 'block' | 'skip';
}

/** Makes every setting optional and nullable. */
type Resettable<Settings> = { [Name in keyof Settings]?: Settings[Name] | null };

/** Settings for `createQueue`. Omit a setting to keep it, or pass `null` to restore its default. */
export interface QueueOptions extends Resettable<QueueSettings<Interval>> {
	/**
	 * What happens if the queue exists: `'keep'` leaves it unchanged, and `'error'` fails with
	 * SQLSTATE 42710. By default, the settings you pass are updated.
	 */
	onConflict?: 'keep' | 'error';
}

/**
 * Creates a queue, or updates its settings.
 *
 * It is safe to call on every application start. For an existing queue, only the settings you pass
 * change, and they also apply to jobs already in the queue. Incompatible settings fail with
 * SQLSTATE 22023.
 *
 * @param db - The connection, pool or transaction to use.
 * @param name - The queue name, up to 128 bytes. It is case-sensitive, and cannot end with `*`.
 * @param options - The settings. `null` restores a default, so `rateLimit: null` removes the rate
 *   limit.
 * @returns `true` if the queue was created, or `false` if it already existed.
 */
export function createQueue(db: Connection, name: string, options?: QueueOptions): Promise<boolean>;

/** A snapshot of a queue's state, job counts and settings. */
export interface QueueInfo {
	/** The queue name. */
	name: string;
	/** Whether the queue is paused. */
	paused: boolean;
	/** The reason given to `pauseQueue`, if any. */
	pauseReason: string | null;
	/** The number of jobs in each state. */
	counts: JobCounts;
	/** The number of jobs completed since PostgreSQL started. */
	completedTotal: number;
	/**
	 * How long the oldest ready job has waited, in milliseconds, rounded down to whole seconds.
	 * `null` if no job is ready.
	 */
	oldestReadyAge: number | null;
	/**
	 * The queue's settings, which you can pass to `createQueue`. Durations are in milliseconds, and
	 * an unset limit is `null`.
	 */
	settings: QueueSettings;
}

/**
 * Fetches a queue's state, job counts and settings.
 *
 * @param db - The connection, pool or transaction to use.
 * @param name - The queue name.
 * @returns The queue, or `null` if it does not exist yet.
 * @throws If your role can neither see the queue nor create it (SQLSTATE 42704).
 */
export function getQueue(db: Connection, name: string): Promise<QueueInfo | null>;

/**
 * Returns all queues on which your role has a privilege, sorted by name.
 *
 * @param db - The connection, pool or transaction to use.
 */
export function listQueues(db: Connection): Promise<QueueInfo[]>;

/**
 * Stops all workers from claiming a queue's jobs until `resumeQueue`.
 *
 * Running jobs continue, and you can still enqueue. A missing queue is created, if your role may
 * create queues.
 *
 * @param db - The connection, pool or transaction to use.
 * @param name - The queue name.
 * @param reason - A note for operators, which `getQueue` returns.
 */
export function pauseQueue(db: Connection, name: string, reason?: string): Promise<void>;

/**
 * Lets workers claim a paused queue's jobs again, and clears its cool-down.
 *
 * @param db - The connection, pool or transaction to use.
 * @param name - The queue name.
 */
export function resumeQueue(db: Connection, name: string): Promise<void>;

/** Selects the jobs that {@link purgeQueue} deletes. */
export interface PurgeOptions {
	/**
	 * The states to purge: `'ready'`, `'delayed'`, `'suspended'`, `'pending'`, `'dead'`, `'lost'`
	 * (records of lost jobs) or `'completed'`, which includes cancelled and expired jobs. Defaults
	 * to ready and delayed. An empty list matches no jobs.
	 */
	states?: readonly (Exclude<keyof JobCounts, 'active'> | 'completed' | 'lost')[];
	/** The maximum number of jobs to delete. Defaults to no limit. */
	maxJobs?: number;
}

/**
 * Permanently deletes a queue's jobs by state: by default, all ready and delayed jobs.
 *
 * Running jobs, and jobs locked by another transaction, are skipped. Passing `null` as an option is
 * an error.
 *
 * @param db - The connection, pool or transaction to use.
 * @param name - The queue name.
 * @returns The number of jobs deleted.
 */
export function purgeQueue(db: Connection, name: string, options?: PurgeOptions): Promise<number>;

/**
 * Permanently deletes a queue and its history.
 *
 * With `force`, it also deletes unfinished jobs, dead jobs and schedules. Otherwise the call fails
 * if the queue has such jobs (SQLSTATE 55006) or schedules (2BP01).
 *
 * @param db - The connection, pool or transaction to use.
 * @param name - The queue name.
 * @param options.force - Whether to delete a queue that is still in use. Defaults to `false`.
 * @returns Whether the queue existed.
 */
export function dropQueue(
	db: Connection,
	name: string,
	options?: { force?: boolean },
): Promise<boolean>;

/**
 * Stops all workers from claiming a group's jobs until `resumeGroup`.
 *
 * Running jobs continue. The group does not need to have jobs yet. A missing queue is created, if
 * your role may create queues.
 *
 * @param db - The connection, pool or transaction to use.
 * @param queue - The queue name.
 * @param key - The group key.
 */
export function pauseGroup(db: Connection, queue: string, key: string): Promise<void>;

/**
 * Lets workers claim a paused group's jobs again, and clears its cool-down.
 *
 * If a dead job is blocking the group, use `unblockGroup`.
 *
 * @param db - The connection, pool or transaction to use.
 * @param queue - The queue name.
 * @param key - The group key.
 */
export function resumeGroup(db: Connection, queue: string, key: string): Promise<void>;

/**
 * Restarts a FIFO group that is blocked by a dead job.
 *
 * The call fails with SQLSTATE 55000 if the group is not blocked.
 *
 * @param db - The connection, pool or transaction to use.
 * @param queue - The queue name.
 * @param key - The group key.
 * @param options.head - `'retry'` (the default) runs the dead job again first. `'skip'` leaves it
 *   dead and continues with the next job.
 */
export function unblockGroup(
	db: Connection,
	queue: string,
	key: string,
	options?: { head?: 'retry' | 'skip' },
): Promise<void>;

/** A cron schedule, as returned by `listSchedules`. */
export interface ScheduleInfo {
	/** The schedule's name. */
	name: string;
	/** The queue name. */
	queue: string;
	/** The cron expression. */
	cron: string;
	/** The time zone of the cron expression. */
	timezone: string;
	/**
	 * One of `'active'`, `'disabled'` (paused or not enabled), `'finished'` (its only run has
	 * passed) or `'broken'` (its time zone or expression is no longer valid).
	 */
	state: 'active' | 'disabled' | 'finished' | 'broken';
	/** Whether the schedule is paused. */
	paused: boolean;
	/** The policy for runs missed during downtime: `'skip'`, `'last'` or `'all'`. */
	missed: 'skip' | 'last' | 'all';
	/** The policy while the previous job is unfinished: `'allow'` or `'skip'`. */
	overlap: 'allow' | 'skip';
	/** The job name, which selects the handler. */
	jobName: string | null;
	/** Each job's payload. */
	payload: any;
	/** Each job's headers. */
	headers: Record<string, unknown> | null;
	/** The job's priority. Lower numbers start first. */
	priority: number | null;
	/** The maximum number of attempts, including the first. */
	maxAttempts: number | null;
	/** The job's group key, if any. */
	groupKey: string | null;
	/** Each job's rate limit cost. */
	cost: number | null;
	/** The time limit for each attempt, in milliseconds. */
	timeout: number | null;
	/** Each job's time to live, in milliseconds. */
	expiresIn: number | null;
	/** The maximum random delay for each job, in milliseconds. */
	jitter: number | null;
	/** When the schedule fires next, if ever. */
	nextRunAt: Date | null;
	/** When the schedule last fired, if ever. */
	lastRunAt: Date | null;
	/** The ID of the most recently enqueued job. */
	lastJobId: string | null;
}

/**
 * Iterates over the schedules that your role can read, sorted by name.
 *
 * @param db - The connection, pool or transaction to use.
 * @param options.queue - Only list this queue's schedules. Defaults to all queues.
 */
export function listSchedules(
	db: Connection,
	options?: { queue?: string },
): AsyncGenerator<ScheduleInfo, void>;

/**
 * Deletes a schedule. Jobs that it has already enqueued remain.
 *
 * @param db - The connection, pool or transaction to use.
 * @param name - The schedule's name, which is the job name unless you chose another.
 * @returns Whether a schedule with this name existed and was visible to your role.
 */
export function unschedule(db: Connection, name: string): Promise<boolean>;

/** A job that is about to be enqueued, as seen by enqueue middleware. */
export interface NewJob {
	/** The job name, which selects the handler. */
	readonly name: string;
	/** The queue name. */
	readonly queue: string;
	/** The payload to store. Middleware can replace it, for example to encrypt it. */
	payload: any;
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

/**
 * Why a handler should stop, as found in `job.signal.reason`.
 *
 * - `'cancelled'`: cancellation was requested. The job is cancelled unless the handler completes
 *   it.
 * - `'timeout'`: the attempt exceeded its time limit, and has already failed.
 * - `'lost'`: the lease was lost or could not be renewed, so another worker may have the job. If
 *   the lease turns out to be valid, returning completes the job, and throwing releases it.
 * - `'stop'`: the shutdown grace period is over. The job runs again without using an attempt.
 */
export type StopReason = 'cancelled' | 'lost' | 'timeout' | 'stop';

/** A running job, as passed to handlers and middleware. */
export interface Job {
	/** The job ID. It stays the same across attempts, so you can use it as an idempotency key. */
	readonly id: string;
	/** The job name, which selects the handler. */
	readonly name: string;
	/** The queue name. */
	readonly queue: string;
	/** The payload before `parse` is applied. Middleware can replace it. */
	payload: any;
	/** The attempt number, starting at 1. */
	readonly attempt: number;
	/** The maximum number of attempts, including the first. */
	readonly maxAttempts: number;
	/** The job's priority. Lower numbers start first. */
	readonly priority: number;
	/** When the job was enqueued, by the server's clock. Retries do not change it. */
	readonly enqueuedAt: Date;
	/** The job's group key, if any. */
	readonly groupKey: string | null;
	/** The metadata that was enqueued with the job. */
	readonly headers: Record<string, unknown> | null;
	/**
	 * The fencing token for this lease, for the SQL functions `jobq.fence` and `jobq.assert_lease`.
	 */
	readonly token: string;
	/**
	 * Aborted when the handler should stop. Pass it to `fetch()` and other long-running calls. Its
	 * `reason` is a {@link StopReason}.
	 */
	readonly signal: AbortSignal;
	/**
	 * Reports the job's progress as any JSON value, for `getJob` and the dashboard.
	 *
	 * It returns immediately, so call it as often as you like. The worker stores the latest value
	 * at most once a second.
	 */
	progress(value: unknown): void;
	/**
	 * Appends a JSON value to the job log, which you can stream with `follow`.
	 *
	 * An error is logged as text. The call returns immediately, and lines are sent in the
	 * background.
	 */
	log(value: unknown): void;
	/**
	 * Reports this attempt's actual cost, such as the API tokens it used.
	 *
	 * The cost must be a non-negative 32-bit integer, and replaces the estimate counted against the
	 * rate limits. It is sent in the background.
	 */
	setCost(cost: number): void;
	/**
	 * Runs a workflow step and saves its result, so that later runs of the job skip it.
	 *
	 * If the worker crashes before the result is saved, the step runs again. Use the job ID and
	 * step name as an idempotency key for external services. In a transactional handler, steps
	 * commit or roll back with the transaction.
	 *
	 * @param name - A name that is unique within the job. In a loop, include the index.
	 * @param run - Does the work. It takes no arguments.
	 * @returns The result, which is stored as JSON, so a `Date` becomes a string.
	 * @throws If the result is too large or cannot be serialized. The job is then marked dead
	 *   without a retry, even if the handler catches the error.
	 */
	step<Result>(name: string, run: () => Result | Promise<Result>): Promise<Result>;
	/**
	 * Waits for the next signal with this name, without occupying a worker.
	 *
	 * If no signal has arrived, this throws a special error to exit the handler. Let that error
	 * propagate. When the signal arrives, the handler runs again from the top, so put earlier side
	 * effects in steps. This includes a transactional handler's writes, because suspending commits
	 * its transaction.
	 *
	 * Each call consumes one signal. A job can wait for only one thing at a time, so do not combine
	 * waits with `Promise.all` or `Promise.race`. By default, later jobs in the same FIFO group
	 * wait too.
	 *
	 * @param name - The signal name.
	 * @param options.timeout - How long to wait. Defaults to no limit.
	 * @param options.runAt - A deadline to use instead of `timeout`.
	 * @returns The signal's payload, `true` if it has none, or `null` on timeout.
	 */
	suspend(name: string, options?: { timeout?: Interval; runAt?: Date | string }): Promise<any>;
	/**
	 * Waits for whichever of several signals arrives first.
	 *
	 * @param name - A label for this wait.
	 * @param options.anyOf - The signal names.
	 * @param options.timeout - How long to wait. Defaults to no limit.
	 * @param options.runAt - A deadline to use instead of `timeout`.
	 * @returns The signal's name and payload, or `null` on timeout.
	 */
	suspend<Name extends string>(
		name: string,
		options: { anyOf: readonly Name[]; timeout?: Interval; runAt?: Date | string },
	): Promise<{ name: Name; payload: any } | null>;
	/**
	 * Runs one child job and waits for its result. See `runMany` for details.
	 *
	 * @param step - A step name, unique within this job.
	 * @param child - The child job's definition.
	 * @param payload - The job's input, stored as JSON.
	 * @param options - Enqueue options for the child.
	 * @throws `ChildFailed` if the child did not complete.
	 */
	run<Payload, Result>(
		step: string,
		child: Definition<Payload, Result>,
		payload: Payload,
		options?: ChildOptions,
	): Promise<Result>;
	/**
	 * Runs one child job per payload in parallel, and waits for all of them.
	 *
	 * The children are enqueued only once, as a named step, and are cancelled if the parent is.
	 * While they run, the parent is suspended as in `suspend()`. The handler then runs again from
	 * the top.
	 *
	 * @param step - A step name, unique within this job.
	 * @param child - The child job's definition.
	 * @param payloads - One payload per job.
	 * @param options - Enqueue options for every child.
	 * @returns The children's results in payload order.
	 * @throws `ChildFailed` if any child did not complete, once all have finished.
	 */
	runMany<Payload, Result>(
		step: string,
		child: Definition<Payload, Result>,
		payloads: Payload[],
		options?: ChildOptions,
	): Promise<Result[]>;
}

/**
 * Runs a callback in a transaction, and commits unless the callback throws. For example,
 * `(run) => prisma.$transaction(run)` or `(run) => sql.begin(run)`.
 */
export type Begin = (run: (tx: any) => Promise<void>) => Promise<unknown>;

/** The part of a pg pool that transactional handlers use. */
export interface Pool<Tx> {
	/** Checks out a client. */
	connect(): Promise<Tx>;
	/** The callback form, which lets TypeScript infer the client type. */
	connect(callback: (error: any, client: Tx | undefined, done: any) => void): void;
}

/** Options for a {@link Worker}. */
export interface WorkerOptions {
	/**
	 * Maps each queue name to the number of jobs that this worker runs concurrently. A trailing
	 * `*`, as in `'email*'`, matches all queues with that prefix, including ones created later.
	 */
	queues: Record<string, number>;
	/** Stops the worker once no job is ready and its running jobs have finished. Off by default. */
	untilEmpty?: boolean;
	/** Stops the worker after it has claimed and finished this many jobs. Defaults to no limit. */
	maxJobs?: number;
	/**
	 * Stops the worker once the process uses more than this many bytes. Running jobs finish first.
	 * An `inSubprocess` child that exceeds the limit is replaced after its job, while the worker
	 * keeps running. Defaults to no limit.
	 */
	maxMemory?: number;
	/**
	 * The worker's name in the `jobq.workers` view. Defaults to the host name, process ID and a
	 * random suffix.
	 */
	name?: string;
	/**
	 * The application version shown in the `jobq.workers` view. Defaults to the `JOBQ_APP_VERSION`
	 * environment variable.
	 */
	version?: string;
	/**
	 * The port for an HTTP health check, which responds with 503 while the worker is unhealthy. The
	 * path `/live` always responds with 200. It listens on all network interfaces, without
	 * authentication. Off by default.
	 */
	health?: number;
	/**
	 * The shutdown grace period in milliseconds, or `Infinity`. Handlers still running after it are
	 * aborted. Defaults to 25000.
	 */
	stopAfter?: number;
	/**
	 * How long a handler may keep running after being aborted before it counts as stuck, in
	 * milliseconds. If stuck handlers fill all of a queue's slots, the worker stops with
	 * {@link Stuck}. Defaults to 10000.
	 */
	stuckAfter?: number;
	/**
	 * The time between heartbeats in milliseconds. Heartbeats renew leases and deliver
	 * cancellations. Defaults to 10000, and is capped at a third of the lease.
	 */
	heartbeatInterval?: number;
	/**
	 * The maximum number of jobs per queue to claim before a slot is free. The worker only
	 * prefetches when jobs are quick. Defaults to 1000, and 0 disables prefetching.
	 */
	prefetch?: number;
	/**
	 * Middleware around every handler, outside the definition's own middleware. The first is the
	 * outermost.
	 */
	aroundJob?: readonly JobMiddleware[];
	/**
	 * Checks for jobs once a second instead of waiting on the server. Use it behind a pooler with
	 * few server connections, because each waiting worker occupies one. Off by default.
	 */
	poll?: boolean;
	/**
	 * Restricts the worker to `'big'` groups, whose backlog exceeds the queue's `isolateAbove`
	 * setting, or to all other jobs with `'small'`. By default, it runs both.
	 */
	groups?: 'big' | 'small';
	/**
	 * Lets other workers take over this worker's groups as soon as its connection closes, without
	 * waiting for leases to expire. Behind a pooler or router, running the worker fails with an
	 * error. Off by default.
	 */
	sessionLiveness?: boolean;
	/** Receives the worker's log messages. By default, they go to standard error. */
	logger?: Logger;
}

/**
 * Receives the worker's log messages. A pino logger works directly. Messages about a job have the
 * fields `job_id`, `job_name`, `queue` and `attempt`, plus `err` if the handler failed.
 */
export type Logger = Record<
	'info' | 'warn' | 'error',
	(fields: Record<string, unknown>, message: string) => void
>;

/**
 * Where a worker connects: a URL, which may list several hosts, or a pg client configuration.
 *
 * For rotating credentials, pass a function, which is called before each connection attempt. With
 * `undefined`, the worker uses `PGHOST` and the other PostgreSQL environment variables.
 */
export type Database = string | object | undefined | (() => string | object | Promise<unknown>);

/** A snapshot of a worker's health, as served by its health check. */
export interface Health {
	/** Whether the worker can process jobs. It is `false` after the worker has exited. */
	healthy: boolean;
	/** Descriptions of anything that prevents some or all jobs from running. */
	problems: string[];
	/** The worker's name. A generated name is `null` until the worker starts. */
	worker: string | null;
	/** Whether the worker is connected to the database. */
	connected: boolean;
	/** Whether a graceful shutdown has begun. */
	stopping: boolean;
	/** The number of running handlers. */
	running: number;
	/**
	 * Seconds since the server last responded to a request for jobs, or `null` if it has not yet.
	 */
	lastClaimSeconds: number | null;
	/** The number of leases lost before their jobs finished. */
	lost: number;
	/** The job names that the worker received but has no handler for. */
	unknown: string[];
}

/** Like NoInfer<T>, which needs TypeScript 5.4. A handler must not widen the declared result. */
type Declared<T> = [T][T extends unknown ? 0 : never];

/** A value, or a promise of that value. */
type Awaitable<T> = T | PromiseLike<T>;

/** A result or error for each job of a chunk. Optional unless the definition requires a result. */
type ChunkResults<Result> = (Result | Error)[] | (undefined extends Result ? void : never);

/**
 * Claims jobs from queues and runs their handlers.
 *
 * A worker uses two database connections, however many queues and jobs it has, and works through
 * PgBouncer in transaction mode. It renews leases automatically. If it crashes, its jobs run again
 * when their leases expire, after 30 seconds by default.
 *
 * A handler that blocks the event loop also blocks lease renewal, so run CPU-heavy work with
 * {@link inSubprocess}.
 */
export class Worker {
	/**
	 * Creates a worker. It does not connect until you call `run()`.
	 *
	 * @param database - Where to connect. The role needs the `consume` privilege on the queues.
	 * @param options - The queues to process, and other settings.
	 */
	constructor(database: Database, options: WorkerOptions);
	/**
	 * Registers the handler for a job definition.
	 *
	 * The handler's return value is stored as the job's result. If the handler throws, the attempt
	 * fails, and the job is retried with backoff until it runs out of attempts. To choose another
	 * outcome, throw {@link Snooze}, {@link RetryIn} or {@link Discard}. A job can run more than
	 * once, for example after a crash, so make the handler idempotent.
	 *
	 * @param job - The job definition.
	 * @param handler - Receives the payload and the running job.
	 * @returns This worker, for chaining.
	 */
	handle<Payload, Result = unknown>(
		job: Definition<Payload, Result>,
		handler: (payload: Payload, job: Job) => Awaitable<Declared<Result>>,
	): this;
	/**
	 * Registers a transactional handler, whose writes commit together with the job's completion.
	 *
	 * Return to commit, and throw to roll back. Never commit or roll back yourself: the job is then
	 * marked dead, because a retry could repeat its writes. After a conflict (SQLSTATE 40001, 40P01
	 * or 55P03), the handler immediately runs again, up to three times. The transaction's role
	 * needs the `consume` privilege.
	 *
	 * A broken connection fails the attempt. Some drivers need extra care:
	 *
	 * - postgres.js: the worker aborts `job.signal` with `'lost'` and disables `tx`. It cannot
	 *   disable a savepoint's `sql`, whose later statements may run outside the transaction.
	 * - Prisma 6 never returns a broken connection to its pool, and hangs once none are left. Give
	 *   these jobs a `timeout`, and restart the worker or use Prisma 7.10.
	 * - Drizzle or Kysely on pg: the process crashes unless you add
	 *   `pool.on('connect', (client) => client.on('error', () => {}))`.
	 *
	 * @param job - The job definition.
	 * @param options.tx - Runs a callback in a transaction.
	 * @param handler - Receives the payload, the job and the transaction.
	 * @returns This worker, for chaining.
	 */
	handle<Payload, Tx = any, Result = unknown>(
		job: Definition<Payload, Result>,
		options: { tx: Begin },
		handler: (payload: Payload, job: Job, tx: Tx) => Awaitable<Declared<Result>>,
	): this;
	/**
	 * Registers a transactional handler on a pg pool. The rules of the previous overload apply.
	 *
	 * @param job - The job definition.
	 * @param options.tx - The pool. Each running job holds a connection, so the worker warns at
	 *   startup if the pool is smaller than the concurrency of the queues that use it.
	 * @param handler - Receives the payload, the job and a client with an open transaction.
	 * @returns This worker, for chaining.
	 */
	handle<Payload, Tx, Result = unknown>(
		job: Definition<Payload, Result>,
		options: { tx: Pool<Tx> },
		handler: (payload: Payload, job: Job, tx: Tx) => Awaitable<Declared<Result>>,
	): this;
	/**
	 * Registers a bulk handler, which processes a chunk of jobs in one call.
	 *
	 * Return nothing to complete all jobs, or an array with one result or error per job. If the
	 * handler throws, all jobs fail.
	 *
	 * - A chunk occupies one worker slot, but queue limits count every job.
	 * - A job that has failed before runs alone on its third attempt and on its final attempt. One
	 *   bad payload therefore cannot kill the other jobs, unless they have only one attempt.
	 * - Jobs in a FIFO group arrive in order. Those after a failed job return to the group.
	 * - A job's timeout includes the time spent filling the chunk. Each job has its own `signal`.
	 * - Middleware runs around each job, but its async context does not reach the handler.
	 * - `tx`, `suspend()` and `inSubprocess()` are not supported.
	 *
	 * @param job - The job definition.
	 * @param options.size - The maximum number of jobs per chunk.
	 * @param options.wait - How long to wait for a chunk to fill, in milliseconds.
	 * @param handler - Receives the payloads and their jobs.
	 * @returns This worker, for chaining.
	 */
	handleMany<Payload, Result = unknown>(
		job: Definition<Payload, Result>,
		options: { size: number; wait: number },
		handler: (payloads: Payload[], jobs: Job[]) => Awaitable<ChunkResults<Declared<Result>>>,
	): this;
	/**
	 * Replaces the worker's queues and their concurrency, even while it is running.
	 *
	 * Running jobs finish, and count against the new concurrency. With no queues, the worker idles.
	 *
	 * @param queues - The complete new set of queue names or patterns, with their concurrency.
	 * @throws If a concurrency is below 1 or patterns overlap. Nothing changes in that case.
	 */
	setQueues(queues: Record<string, number>): void;
	/**
	 * Processes jobs until you call `stop()` or the worker reaches a limit such as `maxJobs`.
	 *
	 * It resolves after the graceful shutdown, so close your pools only then. It reconnects after
	 * database outages, and installs no signal handlers.
	 *
	 * @throws `Stuck` if stuck handlers fill all of a queue's slots.
	 */
	run(): Promise<void>;
	/**
	 * Runs the worker, and shuts it down gracefully on SIGTERM or SIGINT (Ctrl+C).
	 *
	 * A second SIGINT aborts running jobs immediately. It does not exit the process, so close your
	 * pools and servers afterward. Otherwise it behaves like `run()`.
	 */
	runUntilSignal(): Promise<void>;
	/**
	 * Starts a graceful shutdown.
	 *
	 * The worker stops claiming jobs and gives running handlers a grace period. It then aborts
	 * them, and their jobs return to the queue without using an attempt. Aborted handlers get 3
	 * more seconds to return.
	 *
	 * If you pass `grace` in several calls, the earliest deadline wins. A repeated call without it
	 * has no effect.
	 *
	 * @param grace - The grace period in milliseconds from now. Defaults to `stopAfter`. Pass 0 to
	 *   abort immediately.
	 * @returns A promise that resolves when the worker has exited. Never await it inside a handler.
	 */
	stop(grace?: number): Promise<void>;
	/** Returns the worker's current health, without querying the database. */
	health(): Health;
}

/**
 * Creates a handler that runs jobs in child processes, for CPU-heavy or crash-prone work.
 *
 * A child is killed if it ignores an abort for 2 seconds, which makes timeouts a hard limit.
 * Payloads arrive as structured clones. Middleware runs in the worker process, so its async context
 * does not reach the child. Transactional and bulk handlers are not supported.
 *
 * Children inherit the worker's Node.js options, except `--inspect` and `--watch`. Vitest and Jest
 * do not compile the file, so give TypeScript a loader, as with `NODE_OPTIONS='--import tsx'`. If
 * you bundle your application, make the file its own entry point, or see {@link serveHandler}.
 *
 * @param file - The path or file URL of a module. It must call `serveHandler()` within 30 seconds,
 *   or the attempt fails.
 * @returns A handler for `worker.handle()`.
 */
export function inSubprocess(file: string | { href: string }): (payload: any, job: Job) => any;

/**
 * Handles jobs in a child process started by {@link inSubprocess}.
 *
 * In any other process it does nothing, so one file can be both worker and child:
 * `if (!serveHandler(handler)) worker.runUntilSignal()`. Give `inSubprocess()` that file's
 * `__filename` or `import.meta.url`, because under pm2, `process.argv[1]` is pm2's own script.
 *
 * @param handler - Receives the payload and the running job.
 * @returns Whether this is such a child process.
 */
export function serveHandler<Payload = any, Result = unknown>(
	handler: (payload: Payload, job: Job) => Awaitable<Result>,
): boolean;

/** Throw this from a handler to run the job later, without using an attempt. */
export class Snooze extends Error {
	/**
	 * Postpones this job.
	 *
	 * @param delay - How long to wait.
	 * @param reason - Shown by `explainJob()` while the job waits.
	 */
	constructor(delay: Interval, reason?: string);
	/**
	 * Postpones this job, and optionally others too, as after an HTTP 429 response.
	 *
	 * @param delay - How long to wait.
	 * @param options.reason - Shown by `explainJob()` while the job waits.
	 * @param options.coolDown - Also keeps other jobs in the queue or group from starting during
	 *   the delay, for at most a day.
	 */
	constructor(delay: Interval, options: { reason?: string; coolDown?: 'queue' | 'group' });
}

/** Throw this from a handler to mark the job dead, skipping any remaining attempts. */
export class Discard extends Error {
	/**
	 * Creates the error to throw.
	 *
	 * @param reason - Stored as the job's error.
	 */
	constructor(reason: string | Error);
}

/**
 * Throw this from a handler to fail the attempt and choose the retry delay.
 *
 * It overrides any backoff. If this was the last attempt, the job is marked dead.
 */
export class RetryIn extends Error {
	/**
	 * Creates the error to throw.
	 *
	 * @param delay - How long to wait before the next attempt.
	 * @param error - Stored as the attempt's error.
	 */
	constructor(delay: Interval, error?: unknown);
}

/**
 * The worker stopped because handlers that ignored an abort filled all of a queue's slots.
 *
 * Those handlers are still running, so exit the process and let your supervisor restart it.
 */
export class Stuck extends Error {}

/** A child job's outcome, as listed in {@link ChildFailed}. */
export interface Child {
	/** The job ID. */
	id: string;
	/** One of `'completed'`, `'dead'`, `'cancelled'`, `'expired'` or `'deleted'`. */
	state: 'completed' | 'dead' | 'cancelled' | 'expired' | 'deleted';
	/** The handler's return value, if the job has completed. */
	result: any;
	/** The error message, if the child is dead. */
	error: string | null;
}

/** Thrown by `job.run()` and `job.runMany()` when a child job finishes without completing. */
export class ChildFailed extends Error {
	/** Every child's outcome in payload order, including the results of those that completed. */
	children: Child[];
}

/**
 * Returns the payloads of a definition's waiting jobs, for test assertions.
 *
 * It includes uncommitted jobs in your transaction. Payloads are returned as stored, without
 * running middleware.
 *
 * @param db - The connection, pool or transaction to use.
 * @param job - The job definition.
 */
export function enqueued<Payload>(db: Connection, job: Definition<Payload>): Promise<Payload[]>;

/**
 * Runs all ready jobs, including the jobs that they enqueue, for integration tests.
 *
 * With `ahead`, it also advances jobq's clock, and runs delayed jobs, retries, schedules and
 * rate-limited jobs as they become due. This requires a test database
 * (`ALTER DATABASE ... SET jobq.test = on`). The clock stays ahead, so reset it between tests with
 * `SELECT jobq.test_reset()`, which also deletes all jobs.
 *
 * Given a URL, it starts a temporary worker. Given a connection, it runs jobs one at a time inside
 * your transaction, which you must then roll back. That also requires a test database.
 * Transactional handlers then receive your connection, bulk handlers get one job per call, and
 * schedules do not fire.
 *
 * The definitions' middleware runs too. Register handlers with `worker.handle()` first. That worker
 * does not need to run.
 *
 * @param database - A URL or your test's connection.
 * @param jobs - The job definitions to run.
 * @param options.ahead - How far to advance the clock, such as `'2 days'`.
 * @param options.ignoreErrors - Do not throw handler errors. Use this to test retries.
 * @throws If a handler failed, other than with `RetryIn` or `Discard`. The first such error is
 *   rethrown after all jobs have run.
 */
export function runAll(
	database: Connection | Database,
	jobs: Definition[],
	options?: { ahead?: Interval; ignoreErrors?: boolean },
): Promise<void>;

// Keeps the helper types above private.
export {};
