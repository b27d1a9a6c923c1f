// Closes and inspects batches. They are opened through a job definition, in enqueue.ts.

import { checkConnection, queryRows, queryValue, type Connection } from '../db/database';
import { parse } from '../db/json';
import type { Unchecked } from '../db/types';
import { checkArgumentCount, toDate, integerParam } from '../db/values';
import { guardResult } from '../job/dropped-result';

/** A batch's member counts, as returned by {@link getBatch}. */
export interface BatchInfo {
	/** Whether the batch is still open. It stays open until you call `closeBatch`. */
	open: boolean;
	/** The number of members. */
	total: number;
	/** Members that have not finished, including running ones. */
	waiting: number;
	/** Members that have completed. */
	completed: number;
	/** Members that have failed permanently. */
	dead: number;
	/** Members that were cancelled, expired or deleted. */
	cancelled: number;
}

/** A batch member's outcome, or `'waiting'` until it has finished. */
export type MemberState = 'waiting' | 'completed' | 'dead' | 'cancelled' | 'expired' | 'deleted';

/** A job in a batch. If your role cannot read the job, only `id` and `state` are set. */
export interface BatchMember {
	/** The job ID. */
	id: string;
	/** The job name. */
	name: string | null;
	/** The job's outcome so far. */
	state: MemberState;
	/**
	 * The handler's return value, if the job has completed. Reading it throws `ResultDropped` if it
	 * could not be stored.
	 */
	result: Unchecked;
	/** Why the result could not be stored, or `null` if it was not dropped. */
	resultDropped: string | null;
	/** The error message, if the job is dead. */
	error: string | null;
	/** When the job finished, if it has. */
	finishedAt: Date | null;
}

type MemberRow = Omit<BatchMember, 'finishedAt' | 'resultDropped'> & { finishedAt: string | null };

const PAGE_SIZE = 1000;

// The join with jobq.job() makes the query return no rows for a missing batch. Otherwise it would
// raise an error and abort the caller's transaction.
const BATCH_COUNTS_SQL = `SELECT to_json(b)::text AS value
	FROM jobq.job($1::text::bigint) j, jobq.batch(j.job_id) b`;
const BATCH_MEMBERS_SQL = `SELECT json_build_object('id', m.job_id::text, 'name', m.name,
		'state', m.state, 'result', m.result, 'error', m.error,
		'finishedAt', m.finished_at)::text AS value
	FROM jobq.job($1::text::bigint) j, jobq.members(j.job_id, $2::text::bigint, ${PAGE_SIZE}) m
	ORDER BY m.job_id`;

const batchIdParam = (batch: string) => integerParam(batch, 'the batch ID');

/**
 * Closes a batch, so that its callback job starts once all members have completed.
 *
 * @param db - The connection, pool or transaction to use.
 * @param batch - The ID from `openBatch`.
 * @returns `true`, or `false` if the batch was already closed.
 */
export async function closeBatch(db: Connection, batch: string): Promise<boolean> {
	checkArgumentCount('closeBatch', arguments.length, 2);
	checkConnection(db);
	const sql = 'SELECT jobq.close_batch($1::text::bigint)::text AS value';
	return (await queryValue(db, sql, [batchIdParam(batch)])) === 'true';
}

/**
 * Counts a batch's members by outcome. The call reads every member.
 *
 * @param db - The connection, pool or transaction to use.
 * @param batch - The ID from `openBatch`, or the ID of a job that has run child jobs.
 * @returns The counts, or `null` if that job does not exist or your role cannot read it.
 */
export async function getBatch(db: Connection, batch: string): Promise<BatchInfo | null> {
	checkArgumentCount('getBatch', arguments.length, 2);
	checkConnection(db);
	const text = await queryValue(db, BATCH_COUNTS_SQL, [batchIdParam(batch)]);
	return text === null ? null : parse<BatchInfo>(text);
}

/**
 * Iterates over a batch's members and their results in job ID order, fetching pages as needed.
 *
 * Results are retained until the callback job has finished, and then for as long as each member
 * stays in the history. A batch that does not exist has no members.
 *
 * @param db - The connection, pool or transaction to use.
 * @param batch - The ID from `openBatch`. In the callback's handler, this is `job.id`.
 */
export async function* listBatchMembers(
	db: Connection,
	batch: string,
): AsyncGenerator<BatchMember, void> {
	checkArgumentCount('listBatchMembers', arguments.length, 2);
	checkConnection(db);
	let after = '0';
	for (;;) {
		const rows = await queryRows(db, BATCH_MEMBERS_SQL, [batchIdParam(batch), after]);
		for (const { value } of rows) {
			const member = parse<MemberRow>(value);
			after = member.id;
			yield guardResult(member.id, { ...member, finishedAt: toDate(member.finishedAt) });
		}
		if (rows.length < PAGE_SIZE) return;
	}
}
