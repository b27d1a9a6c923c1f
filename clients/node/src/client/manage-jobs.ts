// Inspects and manages jobs, on the caller's connection and in its transaction.

import { setTimeout as sleep } from 'timers/promises';
import { checkObject, checkOptions } from '../db/check-options';
import { checkConnection, queryRows, queryValue, type Connection } from '../db/database';
import { parse } from '../db/json';
import {
	defineOptions,
	appendNamedArguments,
	rejectNullOptions,
	type OptionTable,
} from '../db/sql-arguments';
import { serializePayload, ensureStorable } from '../db/storable';
import type { Milliseconds, Timestamp } from '../db/types';
import {
	checkArgumentCount,
	checkChoice,
	throwInvalid,
	arrayConverter,
	jobIdParam,
	textParam as asText,
	toMilliseconds,
} from '../db/values';
import {
	JOB_STATES,
	toJobInfo,
	selectJobs,
	type JobInfo,
	type JobRow,
	type JobState,
} from './job-info';
import { IF_QUEUE_EXISTS } from './queues';

const PAGE_SIZE = 100;
const MAX_PAGE_SIZE = 1000;

const LIST_OPTIONS: OptionTable = {
	...defineOptions({
		text: ['state', 'name', 'groupKey', 'hasText', 'errorKind'],
		jsonb: ['has'],
	}),
	pageSize: ['max_jobs', 'int'],
	cursor: ['start_after', 'text'],
};
const ALTER_OPTIONS = defineOptions({
	jsonb: ['payload'],
	int: ['priority', 'maxAttempts'],
	timestamptz: ['runAt'],
});
const REDRIVE_OPTIONS = defineOptions({
	'bigint[]': ['jobIds'],
	text: ['errorKind'],
	int: ['maxJobs'],
	boolean: ['keepSteps'],
});

const RETRY_SQL = `SELECT (SELECT status FROM jobq.run_now(ARRAY[j.job_id])) AS value
	FROM jobq.job($1::text::bigint) j WHERE state IN ('dead', 'delayed')`;

/**
 * Fetches a job's state, progress, result and errors.
 *
 * @param db - The connection, pool or transaction to use.
 * @param id - The job ID.
 * @returns The job, or `null` if it never existed or has been deleted from the history.
 */
export async function getJob(db: Connection, id: string): Promise<JobInfo | null> {
	checkArgumentCount('getJob', arguments.length, 2);
	checkConnection(db);
	const sql = selectJobs('jobq.job($1::text::bigint)');
	const text = await queryValue(db, sql, [jobIdParam(id)]);
	return text === null ? null : toJobInfo(parse(text));
}

/** A set of filters for `listJobs` and `listJobsPage`. A job must match all of them. */
export interface ListJobsOptions {
	/**
	 * Only jobs in this state: `'ready'`, `'delayed'`, `'suspended'`, `'pending'`, `'active'`,
	 * `'dead'`, `'completed'`, `'cancelled'`, `'expired'`, or `'finished'` for the last three.
	 * Defaults to all states.
	 */
	state?: JobState | 'finished' | 'all';
	/** Only jobs with this name. */
	name?: string;
	/** Only jobs in this group. */
	groupKey?: string;
	/** Only jobs whose payload contains this JSON value, as with PostgreSQL's `@>` operator. */
	has?: unknown;
	/** Only jobs whose payload contains this text in any string or number, ignoring case. */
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
 * Fetches one page of `listJobs`, for pagination in an API or web page.
 *
 * @param db - The connection, pool or transaction to use.
 * @param queue - The queue name.
 * @returns The jobs and the next cursor, which is `null` after the last page. Only the last page
 *   can be short or empty.
 */
export async function listJobsPage(
	db: Connection,
	queue: string,
	options: ListJobsOptions = {},
): Promise<{ jobs: JobInfo[]; cursor: string | null }> {
	checkArgumentCount('listJobsPage', arguments.length, 3);
	checkConnection(db);
	checkObject(options);
	checkChoice(options.state ?? 'all', 'state', [...JOB_STATES, 'finished', 'all']);
	const pageSize = options.pageSize ?? PAGE_SIZE;
	if (!(Number.isInteger(pageSize) && pageSize >= 1 && pageSize <= MAX_PAGE_SIZE)) {
		throwInvalid(pageSize, 'pageSize', `an integer from 1 to ${MAX_PAGE_SIZE}`);
	}
	const jobs: JobInfo[] = [];
	let cursor = options.cursor || null;
	// One call of jobq.list_jobs() examines a limited number of jobs, so filling a page can take
	// several calls. The last row of a call may carry only the cursor.
	do {
		const values = [asText(queue, 'queue')];
		const rest = { ...options, cursor, pageSize: pageSize - jobs.length };
		const args = appendNamedArguments('$1::text', values, rest, LIST_OPTIONS);
		const sql = `${selectJobs(`jobq.list_jobs(${args})`)} ${IF_QUEUE_EXISTS}`;
		const rows = (await queryRows(db, sql, values)).map((row) => parse<JobRow>(row.value));
		jobs.push(...rows.filter((row) => row.job_id !== null).map(toJobInfo));
		cursor = rows.at(-1)?.next ?? null;
	} while (cursor !== null && jobs.length < pageSize);
	return { jobs, cursor };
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
export async function* listJobs(
	db: Connection,
	queue: string,
	options: ListJobsOptions = {},
): AsyncGenerator<JobInfo, void> {
	checkArgumentCount('listJobs', arguments.length, 3);
	checkConnection(db);
	checkObject(options);
	let { cursor } = options;
	do {
		const page = await listJobsPage(db, queue, { ...options, cursor });
		yield* page.jobs;
		cursor = page.cursor;
	} while (cursor !== null);
}

/**
 * Looks up a waiting, active or dead job by its unique key.
 *
 * If there is none, it finds the finished job that still reserves the key through `uniqueFor`. That
 * job may already have been deleted from the history.
 *
 * @param db - The connection, pool or transaction to use.
 * @param queue - The queue name.
 * @param uniqueKey - The key that the job was enqueued with.
 * @returns The job ID, or `null` if there is no such job.
 */
export async function findJob(
	db: Connection,
	queue: string,
	uniqueKey: string,
): Promise<string | null> {
	checkArgumentCount('findJob', arguments.length, 3);
	checkConnection(db);
	const sql = `SELECT jobq.find_job($1::text, $2::text)::text AS value ${IF_QUEUE_EXISTS}`;
	return queryValue(db, sql, [asText(queue, 'queue'), asText(uniqueKey, 'uniqueKey')]);
}

/** The result of {@link cancel}. */
export type CancelStatus = 'cancelled' | 'active' | 'finished' | 'not_found';

/**
 * Cancels a waiting job, or asks a running job to stop.
 *
 * A running handler is notified when it saves a step or checkpoint, or at the next heartbeat, which
 * is within 10 seconds by default. It may still complete. Child jobs and batch members are
 * cancelled too. Requires the `manage` privilege, or `enqueue` if your role enqueued the job.
 * Otherwise it fails with SQLSTATE 42501, unless your role has no privilege on the queue at all.
 *
 * @param db - The connection, pool or transaction to use.
 * @param id - The job ID.
 * @returns `'cancelled'` if the job was waiting, `'active'` if it was asked to stop, `'finished'`
 *   if it had already finished, or `'not_found'`.
 */
export async function cancel(db: Connection, id: string): Promise<CancelStatus> {
	checkArgumentCount('cancel', arguments.length, 2);
	checkConnection(db);
	const sql = 'SELECT jobq.cancel($1::text::bigint) AS value';
	return (await queryValue(db, sql, [jobIdParam(id)])) as CancelStatus;
}

/**
 * Makes a dead or delayed job ready to run now. For a completed job, use `rerun`.
 *
 * @param db - The connection, pool or transaction to use.
 * @param id - The job ID.
 * @returns Whether the job was made ready. This is `false` for jobs in any other state.
 */
export async function retry(db: Connection, id: string): Promise<boolean> {
	checkArgumentCount('retry', arguments.length, 2);
	checkConnection(db);
	return (await queryValue(db, RETRY_SQL, [jobIdParam(id)])) === 'ok';
}

/**
 * Enqueues a copy of a completed, cancelled or expired job.
 *
 * The call fails if the job is in another state, had dependencies, or no longer has its payload.
 *
 * @param db - The connection, pool or transaction to use.
 * @param id - The job ID.
 * @returns The new job's ID.
 */
export async function rerun(db: Connection, id: string): Promise<string> {
	checkArgumentCount('rerun', arguments.length, 2);
	checkConnection(db);
	const sql = 'SELECT jobq.rerun($1::text::bigint)::text AS value';
	return (await queryRows(db, sql, [jobIdParam(id)]))[0].value;
}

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
export async function waitJob(
	db: Connection,
	id: string,
	options: { timeout?: Milliseconds } = {},
): Promise<JobInfo | null> {
	checkArgumentCount('waitJob', arguments.length, 3);
	checkConnection(db);
	checkOptions(options, ['timeout']);
	const { timeout: given = 30000 } = options;
	const timeout = toMilliseconds(given, 'timeout');
	if (typeof timeout !== 'number')
		throw new TypeError('timeout must be a number of milliseconds');
	const deadline = performance.now() + timeout;
	// We poll instead of calling jobq.wait_job(), because that procedure cannot run in a
	// transaction and would tie up a connection.
	for (let delay = 10; ; delay = Math.min(delay * 2, 500)) {
		const job = await getJob(db, id);
		if (job === null || job.ended) return job;
		const remaining = deadline - performance.now();
		if (remaining <= 0) {
			const error = new Error(
				`job ${id} is still ${job.state} after ${timeout} ms. ${timeoutAdvice(job)}`,
			);
			throw Object.assign(error, { name: 'TimeoutError' });
		}
		await sleep(Math.min(delay, remaining));
	}
}

// Suggests what to do about a job that did not finish before waitJob() timed out.
function timeoutAdvice({ state, queue }: JobInfo): string {
	if (state === 'active') return 'A worker has claimed it, so try a longer timeout';
	if (state !== 'ready') return 'Call explainJob() to see what it is waiting for';
	return (
		`Check that a worker is running for queue "${queue}", or call explainJob() for other ` +
		'causes. If you are waiting inside the transaction that enqueued the job, commit first'
	);
}

/** Selects the jobs that {@link retryDeadJobs} retries. */
export interface RetryDeadJobsOptions {
	/** Retry only these jobs. An empty list matches none. */
	jobIds?: readonly string[];
	/** Retry only jobs with this `errorKind`, as found in `JobInfo`. */
	errorKind?: string;
	/** The maximum number of jobs to retry. Defaults to all. */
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
 * Without `jobIds`, jobs that died over 30 days ago are skipped too. Pass their IDs to retry them.
 *
 * @param db - The connection, pool or transaction to use.
 * @param queue - The queue name.
 * @returns The number of jobs retried.
 */
export async function retryDeadJobs(
	db: Connection,
	queue: string,
	options: RetryDeadJobsOptions = {},
): Promise<number> {
	checkArgumentCount('retryDeadJobs', arguments.length, 3);
	checkConnection(db);
	rejectNullOptions(options);
	const values = [asText(queue, 'queue')];
	if (Array.isArray(options.jobIds)) options.jobIds.forEach(jobIdParam);
	// Make a single call. A loop might never finish, because retried jobs can fail again.
	const args = appendNamedArguments('$1::text', values, options, REDRIVE_OPTIONS);
	const sql = `SELECT jobq.redrive(${args})::text AS value ${IF_QUEUE_EXISTS}`;
	return Number((await queryValue(db, sql, values)) ?? 0);
}

/** The result of {@link deleteJobs} for one job. */
export type DeleteStatus = 'ok' | 'active' | 'not_found';

/**
 * Permanently deletes waiting, dead or finished jobs, including their history.
 *
 * @param db - The connection, pool or transaction to use.
 * @param ids - The job IDs.
 * @returns One status per ID, in order: `'ok'`, `'not_found'`, or `'active'` for a running job,
 *   which is not deleted.
 */
export async function deleteJobs(db: Connection, ids: readonly string[]): Promise<DeleteStatus[]> {
	checkArgumentCount('deleteJobs', arguments.length, 2);
	checkConnection(db);
	const sql = 'SELECT status FROM jobq.delete_jobs($1::text::bigint[])';
	const rows = await queryRows<{ status: DeleteStatus }>(db, sql, [
		arrayConverter(jobIdParam)(ids, 'ids'),
	]);
	return rows.map((row) => row.status);
}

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
export async function alterJob(
	db: Connection,
	id: string,
	changes: { payload?: unknown; priority?: number; runAt?: Timestamp; maxAttempts?: number },
): Promise<void> {
	checkArgumentCount('alterJob', arguments.length, 3);
	checkConnection(db);
	checkObject(changes);
	// Unlike the other changes, the payload can be null, which is a JSON value.
	const { payload, ...options } = changes;
	rejectNullOptions(options);
	const text =
		payload === undefined ? null : ensureStorable(serializePayload({}, payload), 'payload');
	const values = [jobIdParam(id), text];
	const args = appendNamedArguments(
		'$1::text::bigint, $2::text::jsonb',
		values,
		options,
		ALTER_OPTIONS,
	);
	await queryRows(db, `SELECT jobq.alter_job(${args})::text`, values);
}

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
export async function explainJob(db: Connection, id: string): Promise<Explanation[]> {
	checkArgumentCount('explainJob', arguments.length, 2);
	checkConnection(db);
	const sql = 'SELECT kind, message, fix FROM jobq.explain_job($1::text::bigint)';
	return [...(await queryRows<Explanation>(db, sql, [jobIdParam(id)]))];
}
