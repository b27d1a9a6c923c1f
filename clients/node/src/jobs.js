// Inspects and manages jobs, on the caller's connection and in its transaction.
'use strict';

const { setTimeout: sleep } = require('timers/promises');
const { rowsOf, valueOf } = require('./database');
const { parse, payloadText, storable } = require('./json');
const { optionsOf, callWith, refuseNull, checkObject } = require('./options');
const { UNLESS_UNUSED } = require('./queues');
const { refuse, refuseUnknown, arrayOf, dateOf, jobId, text: asText } = require('./values');

const PAGE_SIZE = 100;
const MAX_PAGE_SIZE = 1000;
const MAX_REDRIVE = 1000000;

const LIST = {
	...optionsOf({ text: ['state', 'name', 'groupKey', 'hasText', 'errorKind'], jsonb: ['has'] }),
	pageSize: ['max_jobs', 'int'],
	cursor: ['start_after', 'text'],
};
const ALTER = optionsOf({
	jsonb: ['payload'],
	int: ['priority', 'maxAttempts'],
	timestamptz: ['runAt'],
});
const REDRIVE = optionsOf({
	'bigint[]': ['jobIds'],
	text: ['errorKind'],
	int: ['maxJobs'],
	boolean: ['keepSteps'],
});

const ENDED = ['completed', 'dead', 'cancelled', 'expired'];
const RETRY = `SELECT (SELECT status FROM jobq.run_now(ARRAY[j.job_id])) AS value
	FROM jobq.job($1::text::bigint) j WHERE state IN ('dead', 'delayed')`;

// Converts a row of jobq.job() or jobq.list_jobs() to a JobInfo.
function jobOf(row) {
	return {
		id: String(row.job_id),
		queue: row.queue,
		name: row.name,
		state: row.state,
		ended: ENDED.includes(row.state),
		payload: row.payload,
		headers: row.headers,
		priority: row.priority,
		groupKey: row.group_key,
		uniqueKey: row.unique_key,
		attempt: row.attempt,
		maxAttempts: row.max_attempts,
		worker: row.worker,
		progress: row.progress,
		result: row.result,
		lastError: row.last_error,
		errorKind: row.error_kind,
		failures: (row.failures ?? []).map(({ started_at, finished_at, ...failure }) => ({
			...failure,
			startedAt: dateOf(started_at),
			finishedAt: dateOf(finished_at),
		})),
		enqueuedAt: dateOf(row.enqueued_at),
		runAt: dateOf(row.run_at),
		startedAt: dateOf(row.started_at),
		finishedAt: dateOf(row.finished_at),
	};
}

// Returns a query with one JSON text for each job that the call returns.
const selectJobs = (call) => `SELECT to_json(j)::text AS value FROM (
	SELECT *, CASE state WHEN 'dead' THEN jobq._error_kind(last_error) END AS error_kind
	FROM ${call}) j`;

async function getJob(db, id) {
	const sql = selectJobs('jobq.job($1::text::bigint)');
	const text = await valueOf(db, sql, [jobId(id)]);
	return text === null ? null : jobOf(parse(text));
}

// One call of jobq.list_jobs() examines a limited number of jobs, so filling a page can take
// several calls. The last row of a call may carry only the cursor.
async function listJobsPage(db, queue, options = {}) {
	checkObject(options);
	const pageSize = options.pageSize ?? PAGE_SIZE;
	if (!(Number.isInteger(pageSize) && pageSize >= 1 && pageSize <= MAX_PAGE_SIZE)) {
		refuse(pageSize, 'pageSize', `an integer from 1 to ${MAX_PAGE_SIZE}`);
	}
	const jobs = [];
	let cursor = options.cursor || null;
	do {
		const values = [asText(queue, 'queue')];
		const rest = { ...options, cursor, pageSize: pageSize - jobs.length };
		const args = callWith('$1::text', values, rest, LIST);
		const sql = `${selectJobs(`jobq.list_jobs(${args})`)} ${UNLESS_UNUSED}`;
		const rows = (await rowsOf(db, sql, values)).map((row) => parse(row.value));
		jobs.push(...rows.filter((row) => row.job_id !== null).map(jobOf));
		cursor = rows.at(-1)?.next ?? null;
	} while (cursor !== null && jobs.length < pageSize);
	return { jobs, cursor };
}

async function* listJobs(db, queue, options = {}) {
	checkObject(options);
	let { cursor } = options;
	do {
		const page = await listJobsPage(db, queue, { ...options, cursor });
		yield* page.jobs;
		cursor = page.cursor;
	} while (cursor !== null);
}

async function findJob(db, queue, uniqueKey) {
	const sql = `SELECT jobq.find_job($1::text, $2::text)::text AS value ${UNLESS_UNUSED}`;
	return valueOf(db, sql, [asText(queue, 'queue'), asText(uniqueKey, 'uniqueKey')]);
}

async function cancel(db, id) {
	return valueOf(db, 'SELECT jobq.cancel($1::text::bigint) AS value', [jobId(id)]);
}

async function retry(db, id) {
	return (await valueOf(db, RETRY, [jobId(id)])) === 'ok';
}

async function rerun(db, id) {
	return valueOf(db, 'SELECT jobq.rerun($1::text::bigint)::text AS value', [jobId(id)]);
}

// It asks up to twice a second. The procedure jobq.wait_job cannot run in a transaction, and would
// occupy a connection of the pool.
async function waitJob(db, id, { timeout = 30000, ...unknown } = {}) {
	refuseUnknown(unknown, 'timeout');
	if (typeof timeout !== 'number') throw new TypeError('timeout is a number of milliseconds');
	const end = performance.now() + timeout;
	for (let pause = 10; ; pause = Math.min(pause * 2, 500)) {
		const job = await getJob(db, id);
		if (job === null || job.ended) return job;
		const left = end - performance.now();
		if (left <= 0) {
			const error = new Error(
				`job ${id} is still ${job.state} after ${timeout} ms. It cannot start before the ` +
					'transaction that has enqueued it commits',
			);
			throw Object.assign(error, { name: 'TimeoutError' });
		}
		await sleep(Math.min(pause, left));
	}
}

// Makes a single call. A loop might never finish, because retried jobs can die again.
async function retryDeadJobs(db, queue, options = {}) {
	refuseNull(options);
	const values = [asText(queue, 'queue')];
	const { maxJobs = MAX_REDRIVE } = options;
	const args = callWith('$1::text', values, { ...options, maxJobs }, REDRIVE);
	const sql = `SELECT jobq.redrive(${args})::text AS value ${UNLESS_UNUSED}`;
	return Number((await valueOf(db, sql, values)) ?? 0);
}

async function deleteJobs(db, ids) {
	const sql = 'SELECT status FROM jobq.delete_jobs($1::text::bigint[])';
	const rows = await rowsOf(db, sql, [arrayOf(jobId)(ids, 'ids')]);
	return rows.map((row) => row.status);
}

// Unlike the other values, the payload can be null, which is a JSON value.
async function alterJob(db, id, { payload, ...options } = {}) {
	refuseNull(options);
	const text = payload === undefined ? null : storable(payloadText({}, payload), 'payload');
	const values = [jobId(id), text];
	const args = callWith('$1::text::bigint, $2::text::jsonb', values, options, ALTER);
	await rowsOf(db, `SELECT jobq.alter_job(${args})::text`, values);
}

async function explainJob(db, id) {
	const sql = 'SELECT kind, message, fix FROM jobq.explain_job($1::text::bigint)';
	return [...(await rowsOf(db, sql, [jobId(id)]))];
}

module.exports = {
	getJob,
	listJobs,
	listJobsPage,
	findJob,
	cancel,
	retry,
	rerun,
	waitJob,
	retryDeadJobs,
	deleteJobs,
	alterJob,
	explainJob,
};
