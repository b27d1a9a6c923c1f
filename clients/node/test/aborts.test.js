// Tests which results are trusted after an abort. The other libraries have no such rule.
'use strict';

const test = require('node:test');
const assert = require('node:assert/strict');
const { Pool } = require('pg');
const { defineJob, Worker, inSubprocess } = require('..');
const { CASES, handler } = require('./aborted-streams');
const { url, sql, queue, until, untilJobs, quiet } = require('./support');

const db = { query: sql };

// Middleware's use of the signal never counts, even in a listener.
function watch(job, next) {
	job.signal.addEventListener('abort', () => job.signal.reason);
	return next();
}

for (const where of ['a worker', 'a child process']) {
	test(`after an abort in ${where}, a result is dropped if its code used the signal`, async (t) => {
		const job = defineJob('ask', { queue: await queue(t) });
		const names = Object.keys(CASES);
		const ids = await job.enqueueMany(db, names);
		const queues = { [job.queue]: names.length };
		const worker = new Worker(url, { queues, aroundJob: [watch], logger: quiet });
		const file = require.resolve('./aborted-streams');
		const running = worker
			.handle(job, where === 'a worker' ? handler : inSubprocess(file))
			.run();
		const streaming = 'SELECT FROM jobq.jobs WHERE queue = $1 AND progress IS NOT NULL';
		await until(
			'all jobs are streaming',
			async () => (await sql(streaming, [job.queue])).length === names.length,
		);
		worker.stop(0);
		await running;

		for (const [n, name] of names.entries()) {
			const [found] = await sql(
				`SELECT state, result,
					ARRAY(SELECT name FROM jobq.steps WHERE job_id = $1 ORDER BY 1) AS steps
				FROM jobq.job($1)`,
				[ids[n]],
			);
			const [, steps, result] = CASES[name];
			assert.deepEqual(found, { state: result ? 'completed' : 'ready', result, steps }, name);
		}
	});
}

test("an abort ends the wait for a transaction's steps, which then write nothing", async (t) => {
	const pool = new Pool({ connectionString: url });
	const job = defineJob('pay', { queue: await queue(t) });
	const id = await job.enqueue(db, {});
	const options = { queues: { [job.queue]: 1 }, heartbeatInterval: 50, logger: quiet };
	const worker = new Worker(url, options);
	let write;
	worker.handle(job, { tx: pool }, async (_, me, tx) => {
		await me.step('lock', () => {});
		const hung = () =>
			new Promise((resolve) => {
				write = () => resolve(job.enqueue(tx, 'late'));
			});
		await Promise.all([me.step('hung', hung), Promise.reject(new Error('broken'))]);
	});
	const running = worker.run();
	await until('the step is running', () => write !== undefined);
	worker.stop(0);
	await untilJobs([id], 'ready');
	write();
	await running;
	await pool.end();
	const jobs = await sql('SELECT payload FROM jobq.jobs WHERE queue = $1', [job.queue]);
	assert.deepEqual(jobs, [{ payload: {} }]);
});

test('a chunk is handed over before a limited step, without cutting another short', async (t) => {
	const job = defineJob('post', { queue: await queue(t), maxAttempts: 1 });
	const ids = await job.enqueueMany(db, ['running', 'held']);
	const worker = new Worker(url, { queues: { [job.queue]: 1 }, logger: quiet });
	const started = [];
	const isHeld = Promise.withResolvers();
	const isRunning = Promise.withResolvers();
	worker.handleMany(job, { size: 2, wait: 60000 }, async (_, [first, second]) => {
		const post = (each, work) =>
			each.step('post', () => started.push(each.payload) && work(), { maxAttempts: 1 });
		const running = post(first, async () => {
			isRunning.resolve();
			await isHeld.promise;
			await sql('SELECT');
			second.signal.throwIfAborted();
		});
		await isRunning.promise;
		worker.stop();
		isHeld.resolve();
		await Promise.all([running, post(second, () => {})]);
	});
	await worker.run();
	assert.deepEqual(started, ['running']);
	await untilJobs(ids, 'ready');
	const steps = "SELECT job_id FROM jobq.steps WHERE name = 'post' AND job_id = ANY ($1)";
	assert.deepEqual(await sql(steps, [ids]), [{ job_id: ids[0] }]);
});
