// The options of a worker and its handlers, and their validation.

import type { Logger } from '../client/logger';
import { checkOptions } from '../db/check-options';
import { isConnection, type Database } from '../db/database';
import type { Milliseconds } from '../db/types';
import {
	booleanParam,
	checkChoice,
	integerParam,
	throwInvalid,
	textParam,
	toMilliseconds,
} from '../db/values';
import type { JobMiddleware } from '../job/middleware';

const DEFAULT_STOP_AFTER_MS = 25000;
const DEFAULT_STUCK_AFTER_MS = 10000;
const DEFAULT_HEARTBEAT_INTERVAL_MS = 10000;

/** Options for a {@link Worker}. */
export interface WorkerOptions {
	/**
	 * Maps each queue name to the number of jobs that this worker runs concurrently. A trailing
	 * `*`, as in `'email*'`, matches all queues with that prefix, including ones created later.
	 */
	queues: Record<string, number>;
	/** Stops the worker once no job is ready and its running jobs have finished. Off by default. */
	untilEmpty?: boolean;
	/**
	 * Stops the worker after it has claimed and finished this many jobs. Jobs that are released
	 * without starting do not count. Defaults to no limit.
	 */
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
	stopAfter?: Milliseconds;
	/**
	 * How long a handler may keep running after being aborted before it counts as stuck, in
	 * milliseconds. If stuck handlers fill all of a queue's slots, the worker stops with
	 * {@link Stuck}. Defaults to 10000.
	 */
	stuckAfter?: Milliseconds;
	/**
	 * The time between heartbeats in milliseconds. Heartbeats renew leases and deliver
	 * cancellations. Defaults to 10000, and is capped at a third of the lease.
	 */
	heartbeatInterval?: Milliseconds;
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
	 * waiting for leases to expire. Behind a pooler, running the worker fails with an error. Off
	 * by default.
	 */
	sessionLiveness?: boolean;
	/** Receives the worker's log messages. By default, they go to standard error. */
	logger?: Logger;
}

const WORKER_OPTIONS = [
	'queues',
	'name',
	'health',
	'stopAfter',
	'stuckAfter',
	'prefetch',
	'poll',
	'aroundJob',
	'logger',
	'untilEmpty',
	'maxJobs',
	'maxMemory',
	'version',
	'groups',
	'sessionLiveness',
	'heartbeatInterval',
] as const;

// Validates the arguments of new Worker(). Queues, limits, middleware and the logger are validated
// by their own modules.
export function checkWorkerArguments(database: Database, options: WorkerOptions): void {
	// Reject a plain name, such as the queue name that BullMQ's Worker takes here. pg would parse
	// it as a relative URL and try to connect to a placeholder host.
	const isBareName = typeof database === 'string' && /^[^:/]+$/.test(database);
	if (isBareName || typeof options !== 'object') {
		throw new TypeError(
			'a worker needs a database URL and queues, as in ' +
				'new Worker(url, { queues: { email: 10 } }).handle(job, handler)',
		);
	}
	if (isConnection(database)) {
		throw new TypeError(
			'a worker opens its own connections: pass a URL or a pg client configuration, not a ' +
				'pool or a connection',
		);
	}
	checkOptions(options, WORKER_OPTIONS);
	const { name, version, health, groups, prefetch } = options;
	if (name != null) textParam(name, 'name');
	if (version != null) textParam(version, 'version');
	if (health !== undefined) integerParam(health, 'the health port');
	if (groups != null) checkChoice(groups, 'groups', ['big', 'small']);
	for (const flag of ['poll', 'untilEmpty', 'sessionLiveness'] as const) {
		if (options[flag] != null) booleanParam(options[flag], flag);
	}
	if (prefetch !== undefined && !(Number.isInteger(prefetch) && prefetch >= 0)) {
		throw new RangeError(`prefetch must be a non-negative integer, not ${prefetch}`);
	}
}

// Validates a worker's durations, and returns them in milliseconds.
export function workerDurations({
	stopAfter = DEFAULT_STOP_AFTER_MS,
	stuckAfter = DEFAULT_STUCK_AFTER_MS,
	heartbeatInterval = DEFAULT_HEARTBEAT_INTERVAL_MS,
}: WorkerOptions): { stopAfter: number; stuckAfter: number; heartbeatInterval: number } {
	stopAfter = toMilliseconds(stopAfter, 'stopAfter');
	stuckAfter = toMilliseconds(stuckAfter, 'stuckAfter');
	heartbeatInterval = toMilliseconds(heartbeatInterval, 'heartbeatInterval');
	if (!(Number.isFinite(heartbeatInterval) && heartbeatInterval >= 1)) {
		throwInvalid(heartbeatInterval, 'heartbeatInterval', 'a positive number of milliseconds');
	}
	if (![stopAfter, stuckAfter].every((ms) => typeof ms === 'number' && ms >= 0)) {
		throw new RangeError(
			'stopAfter and stuckAfter must each be a non-negative number of milliseconds',
		);
	}
	return { stopAfter, stuckAfter, heartbeatInterval };
}
