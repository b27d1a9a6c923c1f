// Checkpoint cases that the conformance scenarios cannot express.
'use strict';

const test = require('node:test');
const assert = require('node:assert/strict');
const { Pool } = require('pg');
const { defineJob, runAll, Worker } = require('..');
const { url, sql, queue } = require('./support');

const db = { query: sql };

function handled(name, ...handler) {
	const job = defineJob('job', { queue: name });
	new Worker(url, { queues: {} }).handle(job, ...handler);
	return job;
}

test('perform() passes in an initial checkpoint and reports saved checkpoints', async () => {
	const resume = handled('unused', async (_, job) => {
		await job.saveCheckpoint(new Date(job.checkpoint + job.payload));
		await assert.rejects(job.saveCheckpoint({ seen: new Set() }), /checkpoint.seen is not/);
		return job.checkpoint;
	});
	const saved = [];
	const options = { checkpoint: 5, onCheckpoint: (value) => saved.push(value) };
	assert.equal(await resume.perform(2, options), '1970-01-01T00:00:00.007Z');
	assert.deepEqual(saved, ['1970-01-01T00:00:00.007Z']);
});

for (const transactional of [false, true]) {
	const handler = transactional ? 'a transactional handler' : 'a plain handler';
	test(`the last of several concurrent saveCheckpoint() calls wins in ${handler}`, async (t) => {
		const tx = new Pool({ connectionString: url });
		t.after(() => tx.end());
		const seen = [];
		const definition = handled(await queue(t), transactional ? { tx } : {}, async (_, job) => {
			job.log('the first save has to wait for this line');
			if (job.checkpoint === undefined)
				await Promise.all([2, 1, 0].map((value) => job.saveCheckpoint(value)));
			seen.push(job.checkpoint);
			await job.suspend('go');
		});
		const id = await definition.enqueue(db, {});
		await runAll(url, [definition]);
		await sql("SELECT jobq.signal($1, 'go')", [id]);
		await runAll(url, [definition]);
		assert.deepEqual(seen, [0, 0]);
	});
}

test('a transaction that is retried after a conflict sees the committed checkpoint', async (t) => {
	const tx = new Pool({ connectionString: url });
	t.after(() => tx.end());
	const seen = [];
	const definition = handled(await queue(t), { tx }, async (_, job, client) => {
		seen.push(job.checkpoint.page++);
		await job.saveCheckpoint(job.checkpoint);
		if (seen.length === 1) await client.query("DO 'BEGIN RAISE serialization_failure; END'");
	});
	await definition.enqueue(db, {});
	await sql(
		`SELECT jobq.step(job_id, token, 'jobq.checkpoint', '{"page": 4}'),
		jobq.release(job_id, token) FROM jobq.dequeue($1)`,
		[definition.queue],
	);
	await runAll(url, [definition]);
	assert.deepEqual(seen, [4, 4]);
});
