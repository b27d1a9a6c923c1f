// Lists the workers that the server knows about.

import { checkOptions } from '../db/check-options';
import { checkConnection, queryRows, type Connection } from '../db/database';
import { parse } from '../db/json';
import { checkArgumentCount, toDate, textParam } from '../db/values';

/**
 * What a worker is doing in a queue. A `'draining'` worker receives no new jobs. A `'silent'` one
 * has stopped sending heartbeats, and has probably crashed.
 */
export type WorkerState = 'busy' | 'idle' | 'draining' | 'silent';

/** One worker's activity in one queue. Values that the worker does not report are `null`. */
export interface WorkerInfo {
	/** The worker's name. SQL workers without a name are combined under `null`. */
	name: string | null;
	/** The queue name. */
	queue: string | null;
	/** What the worker is doing in this queue. */
	state: WorkerState;
	/** The number of claimed jobs. This includes prefetched jobs, so it can exceed `slots`. */
	jobs: number;
	/**
	 * The worker's concurrency for this queue. Queues that match the same pattern share their
	 * slots.
	 */
	slots: number | null;
	/** The worker's total concurrency across all queues. */
	totalSlots: number | null;
	/** The client library and its version. */
	library: string | null;
	/** The application version. */
	version: string | null;
	/** When the worker started. */
	startedAt: Date | null;
	/** When the server last heard from the worker. */
	lastHeartbeatAt: Date | null;
	/** When the worker claimed the oldest job that it still holds. */
	oldestStartedAt: Date | null;
}

type TimestampField = 'startedAt' | 'lastHeartbeatAt' | 'oldestStartedAt';
type WorkerRow = Omit<WorkerInfo, TimestampField> & Record<TimestampField, string | null>;

const LIST_WORKERS_SQL = `SELECT to_json(w)::text AS value FROM (
	SELECT worker AS name, queue, state, jobs, slots, total_slots AS "totalSlots", library, version,
		started_at AS "startedAt", last_heartbeat_at AS "lastHeartbeatAt",
		oldest_started_at AS "oldestStartedAt"
	FROM jobq.workers WHERE $1::text IS NULL OR queue = $1::text) w
	ORDER BY w.name, w.queue`;

/**
 * Lists the workers of the queues that your role can read, with one entry per worker and queue.
 *
 * A crashed worker stays in the list for an hour, with the state `'silent'`.
 *
 * @param db - The connection, pool or transaction to use.
 * @param options.queue - Only list this queue's workers. Defaults to all queues.
 * @returns The entries, sorted by worker name and queue.
 */
export async function listWorkers(
	db: Connection,
	options: { queue?: string } = {},
): Promise<WorkerInfo[]> {
	checkArgumentCount('listWorkers', arguments.length, 2);
	checkConnection(db);
	checkOptions(options, ['queue']);
	const queue = options.queue === undefined ? null : textParam(options.queue, 'queue');
	return (await queryRows(db, LIST_WORKERS_SQL, [queue])).map(({ value }) => {
		const row = parse<WorkerRow>(value);
		return {
			...row,
			startedAt: toDate(row.startedAt),
			lastHeartbeatAt: toDate(row.lastHeartbeatAt),
			oldestStartedAt: toDate(row.oldestStartedAt),
		};
	});
}
