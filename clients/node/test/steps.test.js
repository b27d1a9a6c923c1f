// Tests step results that JSON cannot represent. The conformance scenarios cover results that the
// server rejects.
'use strict';

const test = require('node:test');
const assert = require('node:assert/strict');
const { Pool } = require('pg');
const postgres = require('postgres').default;
const { defineJob, Worker, inSubprocess, runAll } = require('..');
const { url, sql, queue, untilJobs, quiet } = require('./support');
const { KINDS, handler } = require('./unstorable-steps');

const MESSAGE = /step "charge" ran, but its result cannot be stored/;

async function assertNotRetried(db, ids) {
	for (const id of ids) {
		const [job] = (await db.query('SELECT * FROM jobq.job($1)', [id])).rows;
		assert.deepEqual([job.state, job.attempt], ['dead', 1], job.payload);
		assert.match(job.last_error, MESSAGE);
	}
}

for (const where of ['a worker', 'a transaction', 'a child process']) {
	test(`a step with an unserializable result is not retried in ${where}`, async (t) => {
		const pool = new Pool({ connectionString: url });
		const job = defineJob('pay', { queue: await queue(t) });
		const worker = new Worker(url, { queues: { [job.queue]: 1 }, logger: quiet });
		if (where === 'a worker') worker.handle(job, handler);
		else if (where === 'a transaction') worker.handle(job, { tx: pool }, handler);
		else worker.handle(job, inSubprocess(require.resolve('./unstorable-steps')));
		const running = worker.run();
		try {
			const ids = await job.enqueueMany({ query: sql }, KINDS);
			await untilJobs(ids, 'dead');
			await assertNotRetried(pool, ids);
		} finally {
			worker.stop();
			await running;
			await pool.end();
		}
	});
}

test('the test helpers report a step with an unserializable result', async (t) => {
	const job = defineJob('pay', { queue: await queue(t) });
	new Worker(url, { queues: { [job.queue]: 1 } }).handle(job, handler);
	await assert.rejects(job.perform('circular'), MESSAGE);
	const pool = new Pool({ connectionString: url });
	const db = await pool.connect();
	try {
		await db.query('BEGIN');
		const ids = await job.enqueueMany(db, ['caught']);
		await assert.rejects(runAll(db, [job]), MESSAGE);
		await assertNotRetried(db, ids);
	} finally {
		db.release();
		await pool.end();
	}
});

test('a postgres.js result keeps its count and dates in steps and checkpoints', async (t) => {
	const db = postgres(url, { max: 1 });
	t.after(() => db.end());
	await db`CREATE TEMP TABLE stock AS SELECT to_timestamp(n) AS at FROM generate_series(0, 1) n`;
	const job = defineJob('reserve', { queue: await queue(t) });
	const seen = [];
	new Worker(url, { queues: {} }).handle(job, async (_, me) => {
		const { update } = await me.step('outer', () => ({
			update: me.step('update', () => db`UPDATE stock SET at = at`),
		}));
		if (!me.checkpoint) await me.saveCheckpoint(await db`SELECT min(at) AS at FROM stock`);
		seen.push([update, update.count, me.checkpoint, me.checkpoint.count]);
		await me.suspend('replay', { timeout: '1 min' });
	});
	await job.enqueue({ query: sql }, {});
	await runAll(url, [job], { ahead: '2 min' });
	assert.deepEqual(seen, Array(2).fill([[], 2, [{ at: new Date(0) }], 1]));
});
