// The public types of a queue's settings.

import type { Interval } from '../db/types';
import type { QueueEvent } from './subscribe';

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
	 * not deleted. By default, dead jobs are kept forever.
	 */
	keepDead: Duration | null;
	/**
	 * The queue that receives a new job whenever a job fails permanently. It must exist, and needs
	 * its own handler. Defaults to none.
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
	events: readonly (QueueEvent | 'all')[] | null;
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
	 * What a FIFO group does when a job fails permanently: `'block'` (the default) waits for
	 * `unblockGroup`, and `'skip'` continues with the next job.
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
