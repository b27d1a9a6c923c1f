// Settings and errors of pg and other packages that a worker has to get along with.

'use strict';

const assert = require('node:assert/strict');
const test = require('node:test');
const pg = require('pg');
const { defineJob, Worker } = require('..');
const { url, sql, queue, until, untilJobs, quiet } = require('./support');

const db = { query: sql };

function run(t, worker) {
	const running = worker.run();
	t.after(() => (worker.stop(), running));
}

test('a worker ignores query_timeout, wherever it is set', async (t) => {
	const job = defineJob('send', { queue: await queue(t) });
	const inUrl = `${url}${url.includes('?') ? '&' : '?'}query_timeout=1`;
	for (const database of [{ connectionString: url, query_timeout: 1 }, inUrl]) {
		const worker = new Worker(database, { queues: { [job.queue]: 1 }, logger: quiet });
		const running = worker.handle(job, () => {}).run();
		await untilJobs([await job.enqueue(db, 1, { delay: 200 })], 'completed');
		assert.deepEqual(worker.health().problems, []);
		worker.stop();
		await running;
	}
});

test('a conflict that Sequelize has wrapped uses no attempt', async (t) => {
	const job = defineJob('book', { queue: await queue(t) });
	const client = new pg.Client(url);
	await client.connect();
	const tx = async (work) => {
		await client.query('BEGIN');
		try {
			await work(client);
			await client.query('COMMIT');
		} catch (parent) {
			await client.query('ROLLBACK');
			throw Object.assign(new Error(parent.message), { parent, original: parent });
		}
	};
	let calls = 0;
	const worker = new Worker(url, { queues: { [job.queue]: 1 }, logger: quiet });
	worker.handle(job, { tx }, async () => {
		if (calls++ === 0) await client.query("DO 'BEGIN RAISE serialization_failure; END'");
	});
	run(t, worker);
	t.after(() => client.end());
	await untilJobs([await job.enqueue(db, 1, { maxAttempts: 1 })], 'completed');
});

test('an untrusted certificate is reported with its remedy', async (t) => {
	const error = Object.assign(new Error('self-signed'), { code: 'DEPTH_ZERO_SELF_SIGNED_CERT' });
	const messages = [];
	const logger = { ...quiet, warn: (...values) => messages.push(JSON.stringify(values)) };
	run(
		t,
		new Worker(() => Promise.reject(error), { queues: { q: 1 }, logger }).handle(
			defineJob('x', { queue: 'q' }),
			() => {},
		),
	);
	await until('the worker logs the remedy', () => /sslrootcert.*no-verify/.test(messages.join()));
});
