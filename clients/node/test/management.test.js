// Managing queues and running workers, beyond what the conformance scenarios cover.
'use strict';

const test = require('node:test');
const assert = require('node:assert/strict');
const { Client } = require('pg');
const jobq = require('..');
const { Connection } = require('../dist/db/connection');
const { url, sql, queue, until, untilJobs, quiet } = require('./support');

const db = { query: sql };

test('createQueue accepts the settings that getQueue returns', async () => {
	const cases = [{}, { groupConcurrency: 2 }, { rateLimit: 5, keepDead: '100 years' }];
	for (const [n, options] of cases.entries()) {
		await jobq.createQueue(db, `original ${n}`, options);
		const { settings } = await jobq.getQueue(db, `original ${n}`);
		await jobq.createQueue(db, 'copy', settings);
		assert.deepEqual((await jobq.getQueue(db, 'copy')).settings, settings);
	}
});

test('retryDeadJobs() and purgeQueue() treat [] as no jobs and reject null filters', async (t) => {
	const name = await queue(t, 'max_attempts => 1');
	await sql("SELECT jobq.enqueue_many($1, '[1, 2]')", [name]);
	await sql("SELECT jobq.fail(job_id, token, 'broken') FROM jobq.dequeue($1)", [name]);
	assert.equal(await jobq.retryDeadJobs(db, name, { jobIds: [] }), 0);
	assert.equal(await jobq.purgeQueue(db, name, { states: [] }), 0);
	await assert.rejects(jobq.retryDeadJobs(db, name, { jobIds: null }), TypeError);
	await assert.rejects(jobq.retryDeadJobs(db, name, []), TypeError);
	await assert.rejects(jobq.purgeQueue(db, name, { states: null }), TypeError);
});

test('passing null to enqueue() clears a default from the job definition', async (t) => {
	const defaults = { priority: 1, groupKey: String, uniqueKey: String, onConflict: 'replace' };
	const job = jobq.defineJob('keyed', { queue: await queue(t), ...defaults });
	const off = { priority: null, groupKey: null, uniqueKey: null };
	for (const id of [await job.enqueue(db, 1, off), ...(await job.enqueueMany(db, [2], off))]) {
		const { priority, groupKey, uniqueKey } = await jobq.getJob(db, id);
		assert.deepEqual([priority, groupKey, uniqueKey], [1000, null, null]);
	}
});

test('listSchedules() returns schedules beyond the first page', async (t) => {
	const names = Array.from({ length: 1001 }, (_, n) => String(1000 + n));
	const create = "SELECT jobq.schedule(name, '@yearly', $1) FROM unnest($2::text[]) name";
	await sql(create, [await queue(t), names]);
	const listed = [];
	for await (const { name } of jobq.listSchedules(db)) listed.push(name);
	assert.deepEqual(listed, names);
});

test('listBatchMembers() returns members beyond the first page', async (t) => {
	const job = jobq.defineJob('any', { queue: await queue(t) });
	const batch = await job.openBatch(db, {});
	const ids = await job.enqueueMany(db, Array(1001).fill({}), { batch });
	const listed = [];
	for await (const { id } of jobq.listBatchMembers(db, batch)) listed.push(id);
	assert.deepEqual(listed, ids);
});

test('using a queue that does not exist yet does not abort the transaction', async (t) => {
	const client = new Client(url);
	await client.connect();
	t.after(() => client.end());
	await client.query('BEGIN');
	const job = jobq.defineJob('any', { queue: 'unused' });
	await assert.rejects(jobq.subscribe(client, job.queue), /with createQueue/);
	await jobq.runAll(client, [job]);
	assert.deepEqual(await jobq.enqueued(client, job), []);
});

test('runAll works if the default isolation level is SERIALIZABLE', async (t) => {
	const job = jobq.defineJob('any', { queue: await queue(t) });
	new jobq.Worker(url, { queues: {} }).handle(job, () => 'done');
	const id = await job.enqueue(db, {});
	const options = '-c default_transaction_isolation=serializable';
	await jobq.runAll({ connectionString: url, options }, [job]);
	assert.equal((await jobq.getJob(db, id)).result, 'done');
});

test('setQueues() interrupts an idle wait, and running jobs count toward new limits', async (t) => {
	const job = jobq.defineJob('held', { queue: await queue(t) });
	const ids = await job.enqueueMany(db, [1, 2, 3]);
	const worker = new jobq.Worker(url, { queues: { [await queue(t)]: 1 }, logger: quiet });
	const { promise: finished, resolve: finish } = Promise.withResolvers();
	const running = worker.handle(job, () => finished).run();
	t.after(() => worker.stop(0));
	const waiting = `SELECT FROM pg_stat_activity
		WHERE datname = current_database() AND query LIKE '/*%CALL jobq._wait(%'`;
	await until('the worker is waiting for jobs', async () => (await sql(waiting)).length > 0);

	const sent = t.mock.method(Connection.prototype, 'query').mock;
	worker.setQueues({ [job.queue]: 1 });
	await until('the idle wait is interrupted', () =>
		sent.calls.some((call) => call.arguments[0].includes('_interrupt_wait')),
	);
	await until('a job is running', () => worker.health().running === 1);
	worker.setQueues({});
	assert.equal(worker.health().healthy, true);
	worker.setQueues({ [job.queue]: 2 });
	await until('a second job is running', () => worker.health().running > 1);
	assert.equal(worker.health().running, 2);
	const reported = 'SELECT slots FROM jobq.workers WHERE worker = $1';
	assert.equal(String((await sql(reported, [worker.health().worker]))[0].slots), '2');

	finish();
	await untilJobs(ids, 'completed');
	await Promise.all([worker.stop(), running]);
	assert.match(worker.health().problems[0], /has stopped: a shutdown was requested/);
});

test('with untilEmpty, a worker without queues exits', async () => {
	const worker = new jobq.Worker(url, { queues: {}, untilEmpty: true, logger: quiet });
	await worker.run();
	assert.match(worker.health().problems[0], /all queues are empty/);
});
