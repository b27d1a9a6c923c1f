// Results that cannot be stored: every reader gets an error, and nothing else does.
'use strict';

const test = require('node:test');
const assert = require('node:assert/strict');
const { inspect } = require('util');
const { Pool } = require('pg');
const jobq = require('..');
const { url, sql, queue, quiet } = require('./support');

function connect(t, connectionString = url) {
	const pool = new Pool({ connectionString }).on('error', () => {});
	t.after(() => pool.end());
	return pool;
}

const newWorker = (name, database = url) =>
	new jobq.Worker(database, { queues: { [name]: 2 }, logger: quiet, untilEmpty: true });

test('jobs, lists, batch members and events throw only when the result is read', async (t) => {
	const name = await queue(t, "events => '{completed}'");
	const pool = connect(t);
	const job = jobq.defineJob('job', { queue: name });
	const events = await jobq.subscribe(pool, name);
	const batch = await job.openBatch(pool, {});
	const id = await job.enqueue(pool, {}, { batch });
	await newWorker(name)
		.handle(job, () => ({ seen: new Set(['secret']) }))
		.run();
	const readers = [
		await jobq.waitJob(pool, id),
		(await jobq.listJobs(pool, name, { state: 'completed' }).next()).value,
		(await jobq.queryJobs(pool, { queues: [name], states: ['completed'] })).jobs[0],
		(await jobq.listBatchMembers(pool, batch).next()).value,
		(await events.next()).value,
	];
	await events.return();
	const reason = 'result.seen is not JSON-serializable: it is an instance of Set';
	for (const info of readers) {
		assert.equal(info.resultDropped, reason);
		assert.throws(() => info.result, jobq.ResultDropped);
		assert.throws(() => info.result, { jobId: id, reason });
		assert.doesNotMatch(JSON.stringify({ ...info }) + inspect(info), /secret/);
	}
});

test('the stored reason is short, and does not quote an error from toJSON()', async (t) => {
	const name = await queue(t);
	const pool = connect(t);
	const results = [{ ['é'.repeat(1000)]: NaN }, { toJSON: () => assert.fail('secret') }];
	const job = jobq.defineJob('job', { queue: name });
	const ids = await job.enqueueMany(pool, [0, 1]);
	await newWorker(name)
		.handle(job, (n) => results[n])
		.run();
	for (const id of ids) {
		const { resultDropped } = await jobq.getJob(pool, id);
		assert.ok(Buffer.byteLength(resultDropped) < 300);
		assert.doesNotMatch(resultDropped, /secret/);
	}
});

test("a transaction commits although the database's encoding rejects its result", async (t) => {
	const database = `jobq_node_latin1_${process.pid}`;
	await sql(`CREATE DATABASE ${database} TEMPLATE template0 ENCODING 'LATIN1' LOCALE 'C'`);
	const pool = connect(t, `postgresql:///${database}`);
	t.after(() => sql(`DROP DATABASE ${database} WITH (FORCE)`));
	await pool.query('CREATE EXTENSION jobq; CREATE TABLE ledger ()');
	const inTransaction = jobq.defineJob('tx', { queue: 'q' });
	const plain = jobq.defineJob('plain', { queue: 'q' });
	const ids = [await inTransaction.enqueue(pool, {}), await plain.enqueue(pool, {})];
	await newWorker('q', `postgresql:///${database}`)
		.handle(plain, () => '日本')
		.handle(inTransaction, { tx: pool }, async (_, job, tx) => {
			await tx.query('INSERT INTO ledger DEFAULT VALUES');
			return '日本';
		})
		.run();
	for (const id of ids) assert.match((await jobq.getJob(pool, id)).resultDropped, /22P05/);
	assert.equal((await pool.query('TABLE ledger')).rowCount, 1);
});

test('perform() throws for a dropped result, also from a child', async () => {
	const [child, parent] = ['child', 'parent'].map((name) => jobq.defineJob(name, { queue: 'q' }));
	newWorker('q')
		.handle(child, (isCut) => (isCut ? { jobq_dropped: 'it was cut' } : new Map()))
		.handle(parent, (isCut, job) => job.run('child', child, isCut));
	await assert.rejects(child.perform(false), { name: 'ResultDropped', message: /nothing/ });
	await assert.rejects(parent.perform(false), jobq.ChildFailed);
	await assert.rejects(parent.perform(true), { name: 'ResultDropped', reason: 'it was cut' });
});
