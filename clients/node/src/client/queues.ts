// Inspects and manages queues, on the caller's connection and in its transaction.
//
// Queues are created on demand, so a missing queue looks empty to a role that may create it. The
// statements check for that case themselves, because a server error would abort the transaction.

import { checkObject } from '../db/check-options';
import {
	checkConnection,
	queryRows,
	queryValue,
	arrayLiteral,
	type Connection,
	type SqlValue,
} from '../db/database';
import {
	QUEUE_OPTIONS,
	defineOptions,
	appendNamedArguments,
	rejectNullOptions,
} from '../db/sql-arguments';
import { checkArgumentCount, textParam } from '../db/values';
import type { QueueOptions, QueueSettings } from './queue-settings';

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

// Skips the statement if queue $1 does not exist yet, but could be created on demand.
export const IF_QUEUE_EXISTS = 'WHERE NOT jobq._can_create_queue($1::text)';

const PURGE_OPTIONS = defineOptions({ 'text[]': ['states'], int: ['maxJobs'] });
const DROP_OPTIONS = defineOptions({ boolean: ['force'] });

const COUNTED_STATES = ['ready', 'delayed', 'suspended', 'pending', 'active', 'dead'];
const SETTING_NAMES = Object.keys(QUEUE_OPTIONS).filter((option) => option !== 'onConflict');

const millisecondsSql = (column: string) => `extract(epoch FROM ${column}) * 1000`;

function settingJsonPair(option: string): string {
	const [column, type] = QUEUE_OPTIONS[option];
	return `'${option}', ${type === 'interval' ? millisecondsSql(`q.${column}`) : `q.${column}`}`;
}

// JSON expressions over a row q of jobq.queues.
const COUNTS_JSON_SQL = `json_build_object(
	${COUNTED_STATES.map((state) => `'${state}', q.${state}`).join()})`;
const QUEUE_INFO_JSON_SQL = `json_build_object('name', q.queue, 'paused', q.paused,
	'pauseReason', q.pause_reason,
	'counts', ${COUNTS_JSON_SQL}, 'oldestReadyAge', ${millisecondsSql('q.oldest_ready_age')},
	'completedTotal', q.completed_total,
	'settings', json_build_object(${SETTING_NAMES.map(settingJsonPair).join()}))`;

// Evaluates a JSON expression for one queue. Returns null if the queue has yet to be created.
async function readQueue<T>(db: Connection, name: string, expression: string): Promise<T | null> {
	const sql = `SELECT (SELECT ${expression}::text FROM jobq.queues q WHERE queue = $1::text)
		AS value ${IF_QUEUE_EXISTS}`;
	const [row] = await queryRows<{ value: SqlValue }>(db, sql, [textParam(name, 'queue')]);
	if (!row) return null;
	if (row.value !== null) return JSON.parse(row.value) as T;
	const message =
		`queue "${name}" does not exist, or this role has no privileges on it: create it with ` +
		'createQueue(), or have its owner run jobq.grant_queue()';
	throw Object.assign(new Error(message), { code: '42704' });
}

// Runs a statement whose first parameter is a queue name, creating the queue if necessary.
export async function queryCreatingQueue<Row>(
	db: Connection,
	sql: string,
	values: SqlValue[],
	order = '',
): Promise<Row[]> {
	const rows = await queryRows<Row>(db, `${sql} ${IF_QUEUE_EXISTS}${order}`, values);
	if (rows.length > 0) return rows;
	await createQueue(db, values[0]!, { onConflict: 'keep' });
	return queryRows(db, sql + order, values);
}

/**
 * Counts a queue's jobs by state.
 *
 * @param db - The connection, pool or transaction to use.
 * @param queue - The queue name.
 * @returns The counts, which are all 0 if the queue does not exist yet.
 * @throws If your role can neither see the queue nor create it (SQLSTATE 42704).
 */
export async function countJobs(db: Connection, queue: string): Promise<JobCounts> {
	checkArgumentCount('countJobs', arguments.length, 2);
	checkConnection(db);
	const counts = await readQueue<JobCounts>(db, queue, COUNTS_JSON_SQL);
	return counts ?? (Object.fromEntries(COUNTED_STATES.map((state) => [state, 0])) as JobCounts);
}

/**
 * Fetches a queue's state, job counts and settings.
 *
 * @param db - The connection, pool or transaction to use.
 * @param name - The queue name.
 * @returns The queue, or `null` if it does not exist yet.
 * @throws If your role can neither see the queue nor create it (SQLSTATE 42704).
 */
export async function getQueue(db: Connection, name: string): Promise<QueueInfo | null> {
	checkArgumentCount('getQueue', arguments.length, 2);
	checkConnection(db);
	return readQueue(db, name, QUEUE_INFO_JSON_SQL);
}

/**
 * Returns all queues on which your role has a privilege, sorted by name.
 *
 * @param db - The connection, pool or transaction to use.
 */
export async function listQueues(db: Connection): Promise<QueueInfo[]> {
	checkArgumentCount('listQueues', arguments.length, 1);
	checkConnection(db);
	const sql = `SELECT ${QUEUE_INFO_JSON_SQL}::text AS value
		FROM jobq.queues q ORDER BY queue COLLATE "C"`;
	return (await queryRows(db, sql, [])).map((row) => JSON.parse(row.value) as QueueInfo);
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
export async function createQueue(
	db: Connection,
	name: string,
	options: QueueOptions = {},
): Promise<boolean> {
	checkArgumentCount('createQueue', arguments.length, 3);
	checkConnection(db);
	checkObject(options);
	const reset = SETTING_NAMES.filter((option) => options[option as keyof QueueSettings] === null);
	const values = [
		textParam(name, 'queue'),
		arrayLiteral(reset.map((option) => QUEUE_OPTIONS[option][0])),
	];
	const args = appendNamedArguments(
		'$1::text, reset => $2::text::text[]',
		values,
		options,
		QUEUE_OPTIONS,
	);
	const sql = `SELECT jobq.create_queue(${args})::text AS value`;
	return (await queryValue(db, sql, values)) === 'true';
}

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
export async function pauseQueue(db: Connection, name: string, reason?: string): Promise<void> {
	checkArgumentCount('pauseQueue', arguments.length, 3);
	checkConnection(db);
	const values = [textParam(name, 'queue'), reason == null ? null : textParam(reason, 'reason')];
	await queryCreatingQueue(db, 'SELECT jobq.pause_queue($1::text, $2::text)::text', values);
}

/**
 * Lets workers claim a paused queue's jobs again, and clears its cool-down.
 *
 * @param db - The connection, pool or transaction to use.
 * @param name - The queue name.
 */
export async function resumeQueue(db: Connection, name: string): Promise<void> {
	checkArgumentCount('resumeQueue', arguments.length, 2);
	checkConnection(db);
	const sql = `SELECT jobq.resume_queue($1::text)::text ${IF_QUEUE_EXISTS}`;
	await queryRows(db, sql, [textParam(name, 'queue')]);
}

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
export async function purgeQueue(
	db: Connection,
	name: string,
	options: PurgeOptions = {},
): Promise<number> {
	checkArgumentCount('purgeQueue', arguments.length, 3);
	checkConnection(db);
	rejectNullOptions(options);
	const values = [textParam(name, 'queue')];
	const args = appendNamedArguments('$1::text', values, options, PURGE_OPTIONS);
	const sql = `SELECT jobq.purge_queue(${args})::text AS value ${IF_QUEUE_EXISTS}`;
	return Number((await queryValue(db, sql, values)) ?? 0);
}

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
export async function dropQueue(
	db: Connection,
	name: string,
	options: { force?: boolean } = {},
): Promise<boolean> {
	checkArgumentCount('dropQueue', arguments.length, 3);
	checkConnection(db);
	const values = [textParam(name, 'queue')];
	const args = appendNamedArguments('$1::text', values, options, DROP_OPTIONS);
	const rows = await queryRows(
		db,
		`SELECT jobq.drop_queue(${args})::text ${IF_QUEUE_EXISTS}`,
		values,
	);
	return rows.length > 0;
}
