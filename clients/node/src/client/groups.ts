// Manages groups, on the caller's connection and in its transaction.

import { checkConnection, queryRows, type Connection } from '../db/database';
import { defineOptions, appendNamedArguments } from '../db/sql-arguments';
import { checkArgumentCount, textParam } from '../db/values';
import { IF_QUEUE_EXISTS, queryCreatingQueue } from './queues';

const UNBLOCK_OPTIONS = defineOptions({ text: ['head'] });

const groupParams = (queue: string, key: string) => [
	textParam(queue, 'queue'),
	textParam(key, 'groupKey'),
];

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
export async function pauseGroup(db: Connection, queue: string, key: string): Promise<void> {
	checkArgumentCount('pauseGroup', arguments.length, 3);
	checkConnection(db);
	await queryCreatingQueue(
		db,
		'SELECT jobq.pause_group($1::text, $2::text)::text',
		groupParams(queue, key),
	);
}

/**
 * Lets workers claim a paused group's jobs again, and clears its cool-down.
 *
 * If a dead job is blocking the group, use `unblockGroup`.
 *
 * @param db - The connection, pool or transaction to use.
 * @param queue - The queue name.
 * @param key - The group key.
 */
export async function resumeGroup(db: Connection, queue: string, key: string): Promise<void> {
	checkArgumentCount('resumeGroup', arguments.length, 3);
	checkConnection(db);
	const sql = `SELECT jobq.resume_group($1::text, $2::text)::text ${IF_QUEUE_EXISTS}`;
	await queryRows(db, sql, groupParams(queue, key));
}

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
export async function unblockGroup(
	db: Connection,
	queue: string,
	key: string,
	options: { head?: 'retry' | 'skip' } = {},
): Promise<void> {
	checkArgumentCount('unblockGroup', arguments.length, 4);
	checkConnection(db);
	const values = groupParams(queue, key);
	const args = appendNamedArguments('$1::text, $2::text', values, options, UNBLOCK_OPTIONS);
	await queryRows(db, `SELECT jobq.unblock_group(${args})::text ${IF_QUEUE_EXISTS}`, values);
}
