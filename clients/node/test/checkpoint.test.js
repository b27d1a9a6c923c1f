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
	assert.deepEqual(await resume.perform(2, options), new Date(7));
	assert.deepEqual(saved, [new Date(7)]);
});

for (const transactional of [false, true]) {
	const handler = transactional ? 'a transactional handler' : 'a plain handler';
	test(`the last of several concurrent saveCheckpoint() calls wins in ${handler}`, async (t) => {
		const tx = new Pool({ connectionString: url });
		t.after(() => tx.end());
		const seen = [];
		const definition = handled(
			await queue(t),
			transactional ? { tx } : {},
			async (_, job, client) => {
				job.log('the first save has to wait for this line');
				if (job.checkpoint === undefined)
					await Promise.all([2, 1, 0].map((value) => job.saveCheckpoint(value)));
				seen.push(job.checkpoint);
				const read = 'SELECT result FROM jobq.steps WHERE job_id = $1';
				seen.push((await (client ?? tx).query(read, [job.id])).rows[0].result);
			},
		);
		await definition.enqueue(db, {});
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

// Each workflow calls pay() once per part, and needs one approval between two parts.
const payouts = {
	async 'pays, saves and waits'(job, pay) {
		for (let part = job.checkpoint ?? 0; part < 3; part++) {
			pay();
			await job.saveCheckpoint(part + 1);
			await job.suspend('approved');
		}
	},
	'runs inside one step': (job, pay) =>
		job.step('all', () => payouts['pays, saves and waits'](job, pay)),
};

for (const [kind, workflow] of Object.entries(payouts)) {
	test(`a loop that ${kind} cannot count one approval twice`, async (t) => {
		let paid = 0;
		const definition = handled(await queue(t), (_, job) => workflow(job, () => ++paid));
		const id = await definition.enqueue(db, {});
		await runAll(url, [definition]);
		await sql("SELECT jobq.signal($1, 'approved')", [id]);
		await assert.rejects(runAll(url, [definition]), /approved" already finished in an earlier/);
		assert.equal(paid, 2);
	});
}

test('a suspended job survives the deploy that moves its loop into a step', async (t) => {
	let isDeployed = false;
	const definition = handled(await queue(t), async (_, job) => {
		const poll = () => job.saveCheckpoint((job.checkpoint ?? 0) + 1);
		await (isDeployed ? job.step('poll', poll) : poll());
		return job.suspend('approved');
	});
	const id = await definition.enqueue(db, {});
	await runAll(url, [definition]);
	isDeployed = true;
	await sql("SELECT jobq.signal($1, 'approved')", [id]);
	await runAll(url, [definition]);
	assert.deepEqual(await sql('SELECT result FROM jobq.job($1)', [id]), [{ result: true }]);
});
