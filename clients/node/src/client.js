// Looks at jobs and queues, and changes them, on the caller's connection and in its transaction.
'use strict';

const { setTimeout: sleep } = require('timers/promises');
const { rowsOf } = require('./database');
const { parse } = require('./json');
const { QUEUE, callWith } = require('./options');
const { refuseUnknown, jobId, text: asText } = require('./values');

const ENDED = ['completed', 'dead', 'cancelled', 'expired'];
const RETRY = `SELECT (SELECT status FROM jobq.run_now(ARRAY[j.job_id])) AS value
	FROM jobq.job($1::text::bigint) j WHERE state IN ('dead', 'delayed')`;
const COUNTS = `SELECT to_json(c)::text AS value
	FROM (SELECT ready, delayed, suspended, pending, active, dead
		FROM jobq.queues WHERE queue = $1::text) c`;

// Returns the column "value" of the first row, or null.
async function valueOf(db, text, values) {
	const texts = values.map((value) => (value == null ? null : String(value)));
	return (await rowsOf(db, text, texts))[0]?.value ?? null;
}

async function getJob(db, id) {
	const sql = 'SELECT to_json(j)::text AS value FROM jobq.job($1::text::bigint) j';
	const text = await valueOf(db, sql, [jobId(id)]);
	if (text === null) return null;
	const row = parse(text);
	const date = (value) => value && new Date(value);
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
		failures: (row.failures ?? []).map(({ started_at, finished_at, ...failure }) => ({
			...failure,
			startedAt: date(started_at),
			finishedAt: date(finished_at),
		})),
		enqueuedAt: date(row.enqueued_at),
		runAt: date(row.run_at),
		startedAt: date(row.started_at),
		finishedAt: date(row.finished_at),
	};
}

async function findJob(db, queue, uniqueKey) {
	const sql = 'SELECT jobq.find_job($1::text, $2::text)::text AS value';
	return valueOf(db, sql, [asText(queue, 'queue'), asText(uniqueKey, 'uniqueKey')]);
}

async function cancel(db, id) {
	return valueOf(db, 'SELECT jobq.cancel($1::text::bigint) AS value', [jobId(id)]);
}

async function retry(db, id) {
	return (await valueOf(db, RETRY, [jobId(id)])) === 'ok';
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

async function countJobs(db, queue) {
	const text = await valueOf(db, COUNTS, [asText(queue, 'queue')]);
	if (text !== null) return JSON.parse(text);
	const message = `queue "${queue}" does not exist, or this role has no privilege on it`;
	throw Object.assign(new Error(message), { code: '42704' });
}

async function createQueue(db, name, options = {}) {
	const values = [name];
	const args = callWith('$1::text', values, options, QUEUE);
	const sql = `SELECT jobq.create_queue(${args})::text AS value`;
	return (await valueOf(db, sql, values)) === 'true';
}

async function pauseQueue(db, name, reason) {
	await valueOf(db, 'SELECT jobq.pause_queue($1::text, $2::text)::text AS value', [name, reason]);
}

async function resumeQueue(db, name) {
	await valueOf(db, 'SELECT jobq.resume_queue($1::text)::text AS value', [name]);
}

module.exports = {
	getJob,
	findJob,
	cancel,
	retry,
	waitJob,
	countJobs,
	createQueue,
	pauseQueue,
	resumeQueue,
};
