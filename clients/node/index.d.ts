/** An interval of PostgreSQL such as '1 hour', or a number of milliseconds. */
export type Interval = string | number;

/**
 * A connection, pool or transaction of pg, postgres.js, Prisma, Drizzle, Knex, Kysely or TypeORM,
 * or anything with query().
 */
export type Connection =
	| { query(text: string, values: any[]): any }
	| { unsafe(text: string, values: any[]): any }
	| { $queryRawUnsafe(text: string, ...values: any[]): any }
	| { execute(statement: any): any }
	| { raw(text: string, values: any[]): any }
	| { executeQuery(query: any): any };

/** The arguments of jobq.enqueue(). Null turns off an option of the job's definition. */
export interface EnqueueOptions {
	/** Jobs with a smaller number start first; the default is 1000. */
	priority?: number | null;
	delay?: Interval | null;
	runAt?: Date | string;
	/**
	 * Jobs with the same key run one after the other, in the order of their commits, unless the
	 * queue has a groupConcurrency.
	 */
	groupKey?: string | null;
	/** Only one job of the queue can have this key at a time. */
	uniqueKey?: string | null;
	onConflict?: 'keep' | 'replace' | 'error';
	uniqueFor?: Interval | null;
	/** With 'replace': the longest wait of the job since its first enqueue. */
	maxDelay?: Interval | null;
	maxAttempts?: number | null;
	/** The longest run of one attempt. */
	timeout?: Interval | null;
	/** The job expires if it still waits after this time. */
	expiresIn?: Interval | null;
	headers?: Record<string, unknown>;
	/** The job starts when all of these have completed. */
	after?: string[];
	afterDead?: 'wait' | 'cancel' | 'run';
	/** The batch that the job is a member of. */
	batch?: string;
	groupLease?: Interval;
	/** What the job takes from the rate limits of its queue and group. The default is 1. */
	cost?: number | null;
}

/** The options of job.run() and job.runMany(), which apply to each child. */
export type ChildOptions = Omit<EnqueueOptions, `after${string}` | 'maxDelay' | 'batch'>;

export interface EnqueueManyOptions extends Omit<
	EnqueueOptions,
	'uniqueKey' | 'headers' | 'cost'
> {
	costs?: (number | null)[];
	groupKeys?: (string | null)[];
	uniqueKeys?: (string | null)[];
	headers?: (Record<string, unknown> | null)[];
}

/** Options with which a job whose unique key is taken is left out, and has null as its id. */
export type Skipping<Options> = Omit<Options, 'onConflict'> & { onConflict: 'skip' };

export interface ScheduleOptions extends Pick<
	EnqueueOptions,
	'priority' | 'maxAttempts' | 'groupKey' | 'timeout' | 'expiresIn' | 'headers' | 'cost'
> {
	/** The name of the schedule; the default is the name of the job. */
	name?: string;
	timezone?: string;
	missed?: 'skip' | 'last' | 'all';
	overlap?: 'allow' | 'skip';
	/** Each job is delayed by a part of this time. */
	jitter?: Interval;
	enabled?: boolean;
	onConflict?: 'replace' | 'keep' | 'error';
}

/** What a handler gets from perform(), instead of a job of the database. */
export interface PerformOptions<Tx = any> {
	/** The default is 1000. */
	priority?: number;
	/** The default is now. */
	enqueuedAt?: Date;
	attempt?: number;
	maxAttempts?: number;
	headers?: Record<string, unknown> | null;
	/** The results of steps that earlier attempts have finished. */
	steps?: Record<string, unknown>;
	/** The payloads of signals that have come. Each answers one wait, and other waits time out. */
	signals?: Record<string, unknown> | readonly (readonly [name: string, payload: unknown])[];
	signal?: AbortSignal;
	/** The transaction for a handler with the option tx. */
	tx?: Tx;
}

/** A kind of job: its name, its queue, and the types of its payload and result. */
export interface Definition<Payload = any, Result = unknown> {
	readonly name: string;
	readonly queue: string;
	/** Adds a job in the transaction of the connection, and returns its id. */
	enqueue(db: Connection, payload: Payload, options?: EnqueueOptions): Promise<string>;
	enqueue(db: Connection, payload: Payload, options: Skipping<EnqueueOptions>): Promise<string | null>;
	/** Adds a job for each payload, all or none, and returns their ids. */
	enqueueMany(
		db: Connection,
		payloads: Payload[],
		options?: EnqueueManyOptions,
	): Promise<string[]>;
	enqueueMany(db: Connection, payloads: Payload[], options: Skipping<EnqueueManyOptions>): Promise<(string | null)[]>;
	/**
	 * Adds a job that starts when all members of its batch have completed, and returns the id of
	 * the batch.
	 */
	openBatch(db: Connection, payload: Payload, options?: EnqueueOptions): Promise<string>;
	/** Adds a job at each time of the cron expression. */
	schedule(
		db: Connection,
		cron: string,
		payload: Payload,
		options?: ScheduleOptions,
	): Promise<void>;
	/** Runs the handler without a database, and returns its result. */
	perform(payload: Payload, options?: PerformOptions): Promise<Result>;
}

/** The options of enqueue apply to each job of the definition, unless the call gives its own. */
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
	queue: string;
	/** These three return null for a job that has none. Undefined is an error. */
	cost?: (payload: Payload) => number | null;
	groupKey?: (payload: Payload) => string | number | bigint | null;
	uniqueKey?: (payload: Payload) => string | number | bigint | null;
	/**
	 * Checks the payload before the handler gets it, for example the parse function of a zod
	 * schema.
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
	/** Runs around each enqueue, batch, schedule and child. The first is the outermost. */
	aroundEnqueue?: readonly EnqueueMiddleware[];
	/** Runs around each job, inside the middleware of the worker. perform() runs none. */
	aroundJob?: readonly JobMiddleware[];
}

/**
 * Defines a kind of job. A handler for the name '*' gets the jobs that have no other one.
 *
 * Result is what the handler must return, and what job.run() gives to a parent. Results are stored
 * as JSON, so declare a timestamp as a string, not as a Date.
 */
export function defineJob<Payload = any, Result = unknown>(
	name: string,
	options: DefineOptions<Payload>,
): Definition<Payload, Result>;

/**
 * Closes a batch: its job starts when all members have completed. Returns false if it was closed
 * already.
 */
export function closeBatch(db: Connection, batch: string): Promise<boolean>;

/**
 * Sends a signal to a job that waits for it in job.suspend(), or will. Give a uniqueKey if the call
 * may be repeated: a job takes only one signal with the same name and key.
 */
export function signal(
	db: Connection,
	job: string,
	name: string,
	payload?: unknown,
	options?: { uniqueKey?: string },
): Promise<'woken' | 'kept' | 'duplicate' | 'not_found'>;

/** An attempt that has failed. */
export interface Failure {
	attempt: number;
	error: string;
	worker: string;
	startedAt: Date | null;
	finishedAt: Date;
}

/** A job as the server has it. The members are columns of jobq.job(). */
export interface JobInfo {
	id: string;
	queue: string;
	name: string | null;
	state: string;
	/** Whether it is completed, dead, cancelled or expired. */
	ended: boolean;
	payload: any;
	headers: Record<string, unknown> | null;
	priority: number | null;
	groupKey: string | null;
	uniqueKey: string | null;
	attempt: number;
	maxAttempts: number | null;
	worker: string | null;
	progress: any;
	result: any;
	lastError: string | null;
	/** Groups dead jobs by their error, for the errorKind filters. Null unless the job is dead. */
	errorKind: string | null;
	failures: Failure[];
	enqueuedAt: Date;
	runAt: Date | null;
	startedAt: Date | null;
	finishedAt: Date | null;
}

/** Returns null if the job never existed or is no longer kept. */
export function getJob(db: Connection, id: string): Promise<JobInfo | null>;

/** A job must match all filters that are given. */
export interface ListJobsOptions {
	/** 'finished' means completed, cancelled or expired. The default is 'all'. */
	state?: keyof JobCounts | 'completed' | 'cancelled' | 'expired' | 'finished' | 'all';
	name?: string;
	groupKey?: string;
	/** A JSON value that the payload contains, as with PostgreSQL's @> operator. */
	has?: unknown;
	/** Text within any string or number of the payload, ignoring case. */
	hasText?: string;
	/** A job's errorKind. Requires the state 'dead'. */
	errorKind?: string;
	/** Jobs per page, from 1 to 1000. The default is 100. */
	pageSize?: number;
	/** Continues after a page that listJobsPage() returned for the same queue and state. */
	cursor?: string | null;
}

/**
 * Yields a queue's jobs in the order of jobq.list_jobs(), fetching pages as needed. A job that
 * changes its state, priority or start time meanwhile can be missed or repeated, so collect the
 * jobs before you alter them. Requires the read privilege.
 */
export function listJobs(
	db: Connection,
	queue: string,
	options?: ListJobsOptions,
): AsyncGenerator<JobInfo, void>;

/**
 * Returns one page of listJobs(), and the cursor for the next page, or null at the end. Only the
 * last page can be short or empty.
 */
export function listJobsPage(
	db: Connection,
	queue: string,
	options?: ListJobsOptions,
): Promise<{ jobs: JobInfo[]; cursor: string | null }>;

/** Returns the id of the waiting, active or dead job with this unique key. */
export function findJob(db: Connection, queue: string, uniqueKey: string): Promise<string | null>;

/** Cancels a waiting job, or asks a running one to stop. */
export function cancel(
	db: Connection,
	id: string,
): Promise<'cancelled' | 'active' | 'finished' | 'not_found'>;

/** Makes a dead letter or a delayed job ready. Returns false for any other job. */
export function retry(db: Connection, id: string): Promise<boolean>;

/**
 * Enqueues a copy of a completed, cancelled or expired job, and returns the new id. The server
 * refuses any other job, and one that had dependencies or whose payload was not kept.
 */
export function rerun(db: Connection, id: string): Promise<string>;

/**
 * Returns the job when it has ended, or null if there is none. After the timeout, by default 30000
 * milliseconds, it throws an error with the name TimeoutError.
 */
export function waitJob(
	db: Connection,
	id: string,
	options?: { timeout?: number },
): Promise<JobInfo | null>;

export interface RetryDeadJobsOptions {
	/** Retries only these jobs. An empty array matches none. */
	jobIds?: readonly string[];
	/** Retries only jobs with this error kind, as the view jobq.dead_letters shows it. */
	errorKind?: string;
	/** The default and maximum is 1,000,000. */
	maxJobs?: number;
	/** With false, workflows start again at their first step. The default is true. */
	keepSteps?: boolean;
}

/** Makes dead jobs ready with fresh attempts, and returns how many. Null options are an error. */
export function retryDeadJobs(
	db: Connection,
	queue: string,
	options?: RetryDeadJobsOptions,
): Promise<number>;

/** Deletes jobs and their history, except active jobs. Returns each id's status, in order. */
export function deleteJobs(
	db: Connection,
	ids: readonly string[],
): Promise<('ok' | 'active' | 'not_found')[]>;

/**
 * Changes a waiting or dead job. The payload is stored as given, without middleware. Fails with
 * SQLSTATE 42704 if the job does not exist, and with 55000 if it is active or finished.
 */
export function alterJob(
	db: Connection,
	id: string,
	changes: { payload?: unknown; priority?: number; runAt?: Date | string; maxAttempts?: number },
): Promise<void>;

export interface Explanation {
	/** An identifier for programs, such as 'queue_paused'. */
	kind: string;
	message: string;
	/** An SQL statement that would help, if there is one. */
	fix: string | null;
}

/** Explains why a job is not running, or which worker runs it. */
export function explainJob(db: Connection, id: string): Promise<Explanation[]>;

export interface LogLine {
	lineNo: number;
	attempt: number;
	/** Rises whenever the job begins again, also without a new attempt. */
	run: number;
	at: Date;
	/** What the handler has passed to job.log(). */
	line: any;
}

/**
 * Yields the lines of a job's log whose numbers are above `startAfter`, until the job has ended or
 * the signal is aborted. All followers with the same pool share one query, ten times a second.
 */
export function follow(
	db: Connection,
	id: string,
	options?: { startAfter?: number | string; signal?: AbortSignal },
): AsyncGenerator<LogLine, void>;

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

/** What has happened in a queue. The members are the columns of jobq.events(). */
export interface Event {
	position: number;
	at: Date;
	queue: string | null;
	event: EventName;
	jobId: string | null;
	name: string | null;
	attempt: number | null;
	maxAttempts: number | null;
	/** In milliseconds, as is duration. */
	delay: number | null;
	groupKey: string | null;
	error: string | null;
	count: number | null;
	duration: number | null;
	result: any;
}

/**
 * Returns the events of a queue that commit from now on, until the signal is aborted. The default
 * is all that the queue reports. It is an error if the queue does not report a wanted event. The
 * event 'lost', which says that some are missing, always comes. It asks as follow() does.
 */
export function subscribe(
	db: Connection,
	queue: string,
	options?: { events?: readonly EventName[]; signal?: AbortSignal },
): Promise<AsyncGenerator<Event, void>>;

export type JobCounts = Record<
	'ready' | 'delayed' | 'suspended' | 'pending' | 'active' | 'dead',
	number
>;

/** Returns how many jobs of the queue are in each state. Throws like getQueue(). */
export function countJobs(db: Connection, queue: string): Promise<JobCounts>;

/** A queue's settings, as described for jobq.create_queue(). Durations are in milliseconds. */
export interface QueueSettings<Duration = number> {
	maxAttempts: number;
	lease: Duration;
	timeout: Duration | null;
	backoff: 'fixed' | 'linear' | 'exponential' | 'exponential_jitter';
	backoffBase: Duration;
	/** Null means the default: 10 minutes, or backoffBase if that is longer. */
	backoffCap: Duration | null;
	concurrency: number | null;
	rateLimit: number | null;
	rateInterval: Duration | null;
	rateBurst: number | null;
	keepCompleted: Duration;
	keepDead: Duration;
	deadLetterQueue: string | null;
	maxPayloadBytes: number;
	/** How many jobs of each `groupKey` run at a time. Without it, they run in their order. */
	groupConcurrency: number | null;
	groupRateLimit: number | null;
	groupRateInterval: Duration | null;
	groupLease: Duration | null;
	isolateAbove: number | null;
	limitName: string | null;
	aging: boolean;
	notify: boolean;
	keepPayload: boolean;
	events: string[] | null;
	alertDead: number | null;
	alertDeadInterval: Duration | null;
	onRetry: 'hold' | 'pass';
	onCrash: 'auto' | 'retry' | 'fail';
	onDead: 'block' | 'skip';
}

type Resettable<Settings> = { [Name in keyof Settings]?: Settings[Name] | null };

/** The settings to change. Null resets a setting to its default, and undefined keeps it. */
export interface QueueOptions extends Resettable<QueueSettings<Interval>> {
	onConflict?: 'keep' | 'error';
}

/**
 * Creates a queue. Returns false if it exists. Without onConflict, that queue gets the given
 * settings, and keeps all others.
 */
export function createQueue(db: Connection, name: string, options?: QueueOptions): Promise<boolean>;

export interface QueueInfo {
	name: string;
	paused: boolean;
	pauseReason: string | null;
	counts: JobCounts;
	/** How many jobs have completed since PostgreSQL started. */
	completedTotal: number;
	/** How long the oldest ready job has waited, in milliseconds, rounded down to seconds. */
	oldestReadyAge: number | null;
	/** Can be passed to createQueue(). */
	settings: QueueSettings;
}

/**
 * Returns a queue's counts and settings, or null if it does not exist yet. Throws an error with the
 * code 42704 if the role can neither see the queue nor create it.
 */
export function getQueue(db: Connection, name: string): Promise<QueueInfo | null>;

/** Returns all queues that the role can see, sorted by name. */
export function listQueues(db: Connection): Promise<QueueInfo[]>;

/** Keeps workers from taking the queue's jobs. Running jobs continue. Creates an unused queue. */
export function pauseQueue(db: Connection, name: string, reason?: string): Promise<void>;

/** Lets workers take the queue's jobs again, and ends its cool-down. */
export function resumeQueue(db: Connection, name: string): Promise<void>;

export interface PurgeOptions {
	/** The default is ready and delayed. 'completed' includes cancelled and expired jobs. */
	states?: readonly (Exclude<keyof JobCounts, 'active'> | 'completed' | 'lost')[];
	/** The default is no limit. */
	maxJobs?: number;
}

/** Deletes a queue's jobs by state, and returns how many. Null options are an error. */
export function purgeQueue(db: Connection, name: string, options?: PurgeOptions): Promise<number>;

/**
 * Removes a queue and its history, and returns whether it existed. Without force, it fails with
 * SQLSTATE 55006 if the queue has unfinished or dead jobs, and with 2BP01 if it has schedules.
 */
export function dropQueue(
	db: Connection,
	name: string,
	options?: { force?: boolean },
): Promise<boolean>;

/** Keeps workers from taking a group's jobs. Running jobs continue. Creates an unused queue. */
export function pauseGroup(db: Connection, queue: string, key: string): Promise<void>;

/** Lets workers take a group's jobs again, and ends its cool-down. */
export function resumeGroup(db: Connection, queue: string, key: string): Promise<void>;

/**
 * Lets a group continue that a dead job blocks, by retrying that job (the default) or skipping it.
 * Fails with SQLSTATE 55000 if the group is not blocked.
 */
export function unblockGroup(
	db: Connection,
	queue: string,
	key: string,
	options?: { head?: 'retry' | 'skip' },
): Promise<void>;

/** A schedule, as in the view jobq.schedules. Durations are in milliseconds. */
export interface ScheduleInfo {
	name: string;
	queue: string;
	cron: string;
	timezone: string;
	state: 'active' | 'disabled' | 'finished' | 'broken';
	paused: boolean;
	missed: 'skip' | 'last' | 'all';
	overlap: 'allow' | 'skip';
	jobName: string | null;
	payload: any;
	headers: Record<string, unknown> | null;
	priority: number | null;
	maxAttempts: number | null;
	groupKey: string | null;
	cost: number | null;
	timeout: number | null;
	expiresIn: number | null;
	jitter: number | null;
	nextRunAt: Date | null;
	lastRunAt: Date | null;
	lastJobId: string | null;
}

/** Yields the schedules that the role can read, sorted by name, fetching pages as needed. */
export function listSchedules(
	db: Connection,
	options?: { queue?: string },
): AsyncGenerator<ScheduleInfo, void>;

/** Removes a schedule, and returns whether it existed. Jobs that it has enqueued stay. */
export function unschedule(db: Connection, name: string): Promise<boolean>;

/** A job that is about to be enqueued. A middleware can change its payload and its headers. */
export interface NewJob {
	readonly name: string;
	readonly queue: string;
	payload: any;
	headers: Record<string, unknown>;
	/** Whether it stands for all future jobs of a schedule. */
	readonly scheduled: boolean;
}

/**
 * Runs around a handler. next() throws if the attempt has failed. A middleware can throw an error
 * of its own, but cannot turn a failure into a success.
 */
export type JobMiddleware = (job: Job, next: () => Promise<void>) => unknown;

/** The same around a call that enqueues or schedules. There is a job for each payload. */
export type EnqueueMiddleware = (jobs: NewJob[], next: () => Promise<void>) => unknown;

/** Why a handler is asked to stop; the reason of its signal. */
export type StopReason = 'cancelled' | 'lost' | 'timeout' | 'stop';

/** What a handler sees of its job. */
export interface Job {
	readonly id: string;
	readonly name: string;
	readonly queue: string;
	/** The payload before parse. A middleware can replace it. */
	payload: any;
	/** The number of this attempt, beginning with 1. */
	readonly attempt: number;
	readonly maxAttempts: number;
	/** Jobs with a smaller number start first. */
	readonly priority: number;
	/** When the job was enqueued, by the server's clock. */
	readonly enqueuedAt: Date;
	readonly groupKey: string | null;
	readonly headers: Record<string, unknown> | null;
	/** The fencing token, for jobq.fence() and jobq.assert_lease(). */
	readonly token: string;
	/** Aborted when the handler has to stop. Its reason is a StopReason. */
	readonly signal: AbortSignal;
	/** Stores how far the job is, once a second at most. */
	progress(value: unknown): void;
	/** Appends a line to the log of the job, in the background. An error becomes its text. */
	log(value: unknown): void;
	/** Tells the rate limits the true cost of this attempt. It is sent in the background. */
	setCost(cost: number): void;
	/**
	 * Runs the function once and stores its result. Later attempts get the result.
	 *
	 * Throws if the result can never be stored, for example because it is circular or too large.
	 * The job then becomes a dead letter without a retry, even if the handler catches the error.
	 */
	step<Result>(name: string, run: () => Result | Promise<Result>): Promise<Result>;
	/**
	 * Waits for the next signal of this name without occupying a worker. Returns its payload, or
	 * null when the time is over. A job can have only one wait at a time.
	 */
	suspend(name: string, options?: { timeout?: Interval; runAt?: Date | string }): Promise<any>;
	/** Waits for the first of several signals. The name is only that of the wait. */
	suspend<Name extends string>(
		name: string,
		options: { anyOf: readonly Name[]; timeout?: Interval; runAt?: Date | string },
	): Promise<{ name: Name; payload: any } | null>;
	/** Runs another job as a child of this one, and returns its result. See runMany(). */
	run<Payload, Result>(
		step: string,
		child: Definition<Payload, Result>,
		payload: Payload,
		options?: ChildOptions,
	): Promise<Result>;
	/**
	 * Runs a child for each payload, in parallel, and returns their results in the same order. The
	 * children are enqueued once, as the step with this name, and are cancelled with this job. It
	 * waits as in suspend(). Throws ChildFailed when all have ended, unless all have completed.
	 */
	runMany<Payload, Result>(
		step: string,
		child: Definition<Payload, Result>,
		payloads: Payload[],
		options?: ChildOptions,
	): Promise<Result[]>;
}

/**
 * Runs a function in a transaction, which commits unless the function throws: (run) =>
 * prisma.$transaction(run)
 */
export type Begin = (run: (tx: any) => Promise<void>) => Promise<unknown>;

/** What a pool of pg looks like. */
export interface Pool<Tx> {
	connect(): Promise<Tx>;
	connect(callback: (error: any, client: Tx | undefined, done: any) => void): void;
}

export interface WorkerOptions {
	/**
	 * The queues, and how many of their jobs run at a time. A name that ends with * stands for all
	 * queues that begin like it, also for those that are created later.
	 */
	queues: Record<string, number>;
	/** run() returns when no job is ready, and the worker's own jobs have ended. */
	untilEmpty?: boolean;
	/** run() returns when the worker has taken so many jobs, and they have ended. */
	maxJobs?: number;
	/** run() returns when the process uses more bytes than this, and the jobs have ended. */
	maxMemory?: number;
	/** What jobq.workers shows; the default has the host, the process id and a random part. */
	name?: string;
	/** The version of the application, for the view workers; the default is JOBQ_APP_VERSION. */
	version?: string;
	/** The port of the health endpoint; the default is none. */
	health?: number;
	/** The milliseconds that running jobs have after a stop, or Infinity; the default is 25000. */
	stopAfter?: number;
	/**
	 * A handler that still runs so many milliseconds after its abort is stuck; the default is
	 * 10000. If all slots of a queue are stuck, the worker stops, and run() throws Stuck.
	 */
	stuckAfter?: number;
	/**
	 * Milliseconds between heartbeats, which renew leases and deliver cancellations. The default is
	 * 10000. The worker never waits longer than a third of a lease.
	 */
	heartbeatInterval?: number;
	/**
	 * If jobs are quick, up to so many of each queue are claimed before a slot is free; the default
	 * is 1000.
	 */
	prefetch?: number;
	/** Runs around each job, outside of the middleware of its definition. */
	aroundJob?: readonly JobMiddleware[];
	/**
	 * Asks for jobs once a second instead of waiting. For more workers than a pooler has server
	 * connections.
	 */
	poll?: boolean;
	/** Takes only the jobs of groups above the isolateAbove of their queue, or only the others. */
	groups?: 'big' | 'small';
	/**
	 * Other workers get the groups of this one as soon as its connection ends. Behind a pooler or
	 * a router, run() throws an error.
	 */
	sessionLiveness?: boolean;
	/** Gets what the worker has to say; the default writes to standard error. */
	logger?: Logger;
}

/**
 * A logger such as that of pino. A message about a job has the fields job_id, job_name, queue and
 * attempt, and err if its handler has thrown an error.
 */
export type Logger = Record<
	'info' | 'warn' | 'error',
	(fields: Record<string, unknown>, message: string) => void
>;

/**
 * A connection URL, which can list several hosts, or the configuration of a pg client. A function
 * that returns one is called before each attempt to connect. Undefined means the PG variables.
 */
export type Database = string | object | undefined | (() => string | object | Promise<unknown>);

export interface Health {
	/** False while the worker cannot work, and after it has exited. */
	healthy: boolean;
	/** What keeps it from working, wholly or in part. */
	problems: string[];
	/** Its name. A default name exists from its start on. */
	worker: string | null;
	connected: boolean;
	stopping: boolean;
	/** The number of running handlers. */
	running: number;
	/** How long ago the server has answered a claim. */
	lastClaimSeconds: number | null;
	/** The number of leases that were lost. */
	lost: number;
	/** Names of jobs that this worker has no handler for. */
	unknown: string[];
}

/** Like NoInfer<T>, which needs TypeScript 5.4. A handler must not widen the declared result. */
type Declared<T> = [T][T extends unknown ? 0 : never];

/** What a function returns that may be async. */
type Awaitable<T> = T | PromiseLike<T>;

/** A result or error for each job of a chunk. Optional unless the definition requires a result. */
type ChunkResults<Result> = (Result | Error)[] | (undefined extends Result ? void : never);

export class Worker {
	/** It connects when run() is called. */
	constructor(database: Database, options: WorkerOptions);
	handle<Payload, Result = unknown>(
		job: Definition<Payload, Result>,
		handler: (payload: Payload, job: Job) => Awaitable<Declared<Result>>,
	): this;
	/**
	 * With tx, what the handler writes commits together with the completion of its job, or not at
	 * all.
	 */
	handle<Payload, Tx = any, Result = unknown>(
		job: Definition<Payload, Result>,
		options: { tx: Begin },
		handler: (payload: Payload, job: Job, tx: Tx) => Awaitable<Declared<Result>>,
	): this;
	/** The same with a pool of pg. */
	handle<Payload, Tx, Result = unknown>(
		job: Definition<Payload, Result>,
		options: { tx: Pool<Tx> },
		handler: (payload: Payload, job: Job, tx: Tx) => Awaitable<Declared<Result>>,
	): this;
	/**
	 * Runs the jobs in chunks of up to `size`, which are gathered for at most `wait` milliseconds.
	 * The handler returns nothing, or the result or the error of each job.
	 */
	handleMany<Payload, Result = unknown>(
		job: Definition<Payload, Result>,
		options: { size: number; wait: number },
		handler: (payloads: Payload[], jobs: Job[]) => Awaitable<ChunkResults<Declared<Result>>>,
	): this;
	/**
	 * Replaces all queues and their concurrency, before or during run(). Running jobs finish, and
	 * with {} the worker idles. Throws and changes nothing if a concurrency is not a positive
	 * integer, or if patterns overlap.
	 */
	setQueues(queues: Record<string, number>): void;
	/** Works until stop() or a limit. It takes no signal. */
	run(): Promise<void>;
	/** The same, but SIGTERM and SIGINT call stop(), and a second SIGINT calls stop(0). */
	runUntilSignal(): Promise<void>;
	/**
	 * Takes no more jobs, and aborts the running ones after `grace` milliseconds, or else after
	 * stopAfter. A call without `grace` never changes a stop that is under way. Of several grace
	 * times, the earliest end holds. The promise resolves when the worker has ended.
	 */
	stop(grace?: number): Promise<void>;
	health(): Health;
}

/**
 * Returns a handler that starts a file as a child process, where it has to call serveHandler().
 * file is a path or a file URL. The process is killed if the handler ignores an abort for 2
 * seconds. The payload arrives as a structured clone. The option tx does not work with it.
 */
export function inSubprocess(file: string | { href: string }): (payload: any, job: Job) => any;

/**
 * In a process that inSubprocess() has started, runs the jobs with this handler, and returns true.
 * In any other process it does nothing, and returns false.
 */
export function serveHandler<Payload = any, Result = unknown>(
	handler: (payload: Payload, job: Job) => Awaitable<Result>,
): boolean;

/**
 * Thrown by a handler: the job goes back to its queue for this time, and the attempt does not
 * count. jobq.explain_job() shows the reason meanwhile.
 */
export class Snooze extends Error {
	constructor(delay: Interval, reason?: string);
	/** With coolDown, no other job of the queue or of the job's group starts during the delay. */
	constructor(delay: Interval, options: { reason?: string; coolDown?: 'queue' | 'group' });
}

/** Thrown by a handler: the job has failed and becomes a dead letter, without further attempts. */
export class Discard extends Error {
	constructor(reason: string | Error);
}

/** Thrown by a handler: the attempt has failed, and the next one begins after this time. */
export class RetryIn extends Error {
	constructor(delay: Interval, error?: unknown);
}

/**
 * Thrown by run(): handlers that ignore their abort had all slots of a queue. They still run, so
 * let the process end and be restarted.
 */
export class Stuck extends Error {}

export interface Child {
	id: string;
	state: 'completed' | 'dead' | 'cancelled' | 'expired' | 'deleted';
	result: any;
	error: string | null;
}

/** Thrown by job.run() and job.runMany() if a child has ended without completing. */
export class ChildFailed extends Error {
	/** How each child has ended, in the order of the payloads. */
	children: Child[];
}

/** The payloads of the waiting jobs of this definition; in a transaction, its own jobs too. */
export function enqueued<Payload>(db: Connection, job: Definition<Payload>): Promise<Payload[]>;

/**
 * Runs all jobs of these definitions that are ready, and those that become due within the time
 * ahead. At the end, it throws the first error of a handler, unless that is RetryIn or Discard. A
 * test of retries passes ignoreErrors.
 *
 * On a connection, the jobs run one after the other, in its transaction, which can then only be
 * rolled back. A handler with tx gets this connection, and schedules do not fire.
 */
export function runAll(
	database: Connection | Database,
	jobs: Definition[],
	options?: { ahead?: Interval; ignoreErrors?: boolean },
): Promise<void>;

// Keeps the helper types above private.
export {};
