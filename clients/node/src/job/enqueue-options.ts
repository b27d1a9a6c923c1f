// The options for enqueueing and scheduling jobs: their public types, and their conversion to SQL.

import {
	defineOptions,
	sqlName,
	toSqlArguments,
	type OptionTable,
	type SqlArgument,
	type SqlType,
} from '../db/sql-arguments';
import { serializeValue } from '../db/storable';
import type { Interval, Timestamp } from '../db/types';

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
	 * `delay`. A string must be in ISO 8601 format with an offset, as in `'2030-01-31T09:00Z'`.
	 */
	runAt?: Timestamp;
	/**
	 * The job's group, up to 256 bytes. Within a queue, jobs with the same key run one at a time in
	 * commit order (a FIFO group), unless the queue sets `groupConcurrency`. Defaults to no group.
	 */
	groupKey?: string | null;
	/**
	 * The key that deduplicates jobs, up to 256 bytes. While a job is waiting or running, no other
	 * job with its key is added to the queue. See `onConflict`. If a job with another name holds
	 * the key, the call fails with SQLSTATE 22023.
	 */
	uniqueKey?: string | null;
	/**
	 * What happens if the unique key is taken:
	 *
	 * - `'keep'` returns the existing job's ID. It is the default if the call passes the key or
	 *   `uniqueFor` is set. Otherwise, a definition that derives its key has to choose.
	 * - `'replace'` updates the waiting job's content and start time. If that job has ever started,
	 *   a new job is added instead.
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
	 * count. A job defaults to its handler's setting, and then to its queue's, which is 25 unless
	 * changed.
	 */
	maxAttempts?: number | null;
	/**
	 * The time limit for each attempt, after which the attempt fails. A job defaults to its
	 * handler's setting, and then to its queue's, which is no limit unless changed.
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
export interface EnqueueManyOptions extends Omit<EnqueueOptions, 'uniqueKey' | 'headers' | 'cost'> {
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
	/**
	 * The schedule's name, which is unique across all queues. Defaults to the job name, so set it
	 * if a job has several schedules. To move a schedule to another queue, pass its existing name.
	 */
	name?: string;
	/** The time zone of the cron expression, such as `'Europe/Berlin'`. Defaults to UTC. */
	timezone?: string;
	/**
	 * What a schedule does about runs missed during downtime: `'last'` (the default) enqueues one
	 * job, `'skip'` drops them, and `'all'` enqueues one per run, up to the latest 100.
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

// 'default' and 'derived' options can be set on a job definition, the latter as a function of the
// payload. 'schedule' options apply to schedules too, and 'unique' ones require a unique key.
type Trait = 'default' | 'derived' | 'schedule' | 'unique';

// Each enqueue option's SQL type and traits.
const OPTIONS: Record<keyof (EnqueueOptions & EnqueueManyOptions), [SqlType, ...Trait[]]> = {
	priority: ['int', 'default', 'schedule'],
	delay: ['interval', 'default'],
	runAt: ['timestamptz'],
	groupKey: ['text', 'derived', 'schedule'],
	uniqueKey: ['text', 'derived'],
	onConflict: ['text', 'default', 'unique'],
	uniqueFor: ['interval', 'default', 'unique'],
	maxDelay: ['interval', 'default', 'unique'],
	maxAttempts: ['int', 'default', 'schedule'],
	timeout: ['interval', 'default', 'schedule'],
	expiresIn: ['interval', 'default', 'schedule'],
	headers: ['jsonb', 'schedule'],
	after: ['bigint[]'],
	afterDead: ['text'],
	batch: ['bigint'],
	groupLease: ['interval'],
	cost: ['int', 'derived', 'schedule'],
	costs: ['int[]'],
	groupKeys: ['text[]'],
	uniqueKeys: ['text[]'],
};

export function optionsWith(trait: Trait): string[] {
	return Object.entries(OPTIONS).flatMap(([option, row]) => (row.includes(trait) ? option : []));
}

export const ENQUEUE_OPTIONS: OptionTable = Object.fromEntries(
	Object.entries(OPTIONS).map(([option, [type]]) => [option, [sqlName(option), type]]),
);

export const SCHEDULE_OPTIONS: OptionTable = {
	...Object.fromEntries(optionsWith('schedule').map((name) => [name, ENQUEUE_OPTIONS[name]])),
	...defineOptions({
		text: ['name', 'timezone', 'missed', 'overlap', 'onConflict'],
		interval: ['jitter'],
		boolean: ['enabled'],
	}),
};

// Converts a job's options to the JSON object that jobq._enqueue() and jobq.spawn() expect.
export function encodeJobOptions({
	headers,
	...options
}: {
	headers?: unknown;
}): Record<string, unknown> {
	// Replace lone surrogates, as drivers do for text parameters. The server rejects them in JSON.
	const toEntry = ([name, , value]: SqlArgument) => [name, value.toWellFormed()] as const;
	const entries = toSqlArguments(options, ENQUEUE_OPTIONS).map(toEntry);
	if (headers == null) return Object.fromEntries(entries);
	serializeValue(headers, 'headers'); // called only for validation
	return { ...Object.fromEntries(entries), headers };
}
