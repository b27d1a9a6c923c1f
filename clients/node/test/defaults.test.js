// Ordinary code gets the right result or an error. See also values.js and the shared scenarios.
'use strict';

const test = require('node:test');
const assert = require('node:assert/strict');
const { Pool } = require('pg');
const jobq = require('..');
const { url, sql, queue, quiet } = require('./support');

const pool = new Pool({ connectionString: url, allowExitOnIdle: true }).on('error', () => {});

const newWorker = (name, logger = quiet) =>
	new jobq.Worker(url, { queues: { [name]: 1 }, logger, untilEmpty: true });

// Runs one job with this handler, and returns the finished job.
async function runJob(t, handler) {
	const name = await queue(t, 'max_attempts => 1');
	const job = jobq.defineJob('job', { queue: name });
	const id = await job.enqueue(pool, {});
	await newWorker(name).handle(job, handler).run();
	return jobq.getJob(pool, id);
}

test("a step can return a query's result, or several missing values", async (t) => {
	const { result, lastError } = await runJob(t, async (_, job) => {
		const query = () => pool.query("SELECT 1 AS n, now(), interval '0', bytea 'a'");
		const { rows } = await job.step('query', query);
		return [rows[0].n, await job.step('all', () => Promise.all([undefined, undefined]))];
	});
	assert.deepEqual([result, lastError], [[1, [null, null]], null]);
});

test('a refused step result has its path, and says how to return nothing', async (t) => {
	const { lastError } = await runJob(t, (_, job) => job.step('a', () => [{ b: new Set() }]));
	assert.match(lastError, /result\[0\]\.b is not .* instance of Set.*return nothing/s);
});

test('headers are checked before middleware gets a copy', async () => {
	const job = jobq.defineJob('job', { queue: 'q', aroundEnqueue: [(_, next) => next()] });
	const headers = new Map([['tenant', 'shop']]);
	await assert.rejects(job.enqueue(pool, {}, { headers }), /headers is not .* Map/);
});

test('progress values and log lines keep what JSON would lose as text', async (t) => {
	const value = { ratio: NaN, seen: new Set([1]), at: new Date(NaN) };
	const { id, progress } = await runJob(t, (_, job) => {
		job.progress(value);
		job.log(value);
	});
	assert.deepEqual(progress, { ratio: 'NaN', seen: 'Set(1) { 1 }', at: 'Invalid Date' });
	assert.deepEqual(await sql('SELECT line FROM jobq.job_log($1)', [id]), [{ line: progress }]);
});

test('the job log says how many lines were dropped', async (t) => {
	const { id } = await runJob(t, (_, job) => {
		for (let n = 0; n <= 100000; n++) job.log(n);
	});
	let last;
	for await (const { line } of jobq.follow(pool, id)) last = line;
	assert.match(last, /dropped 10000 earlier log lines/);
});

test('a bulk handler can return Promise.allSettled()', async (t) => {
	const name = await queue(t, 'max_attempts => 1');
	const job = jobq.defineJob('job', { queue: name });
	const actions = [
		async () => ({ status: 'rejected', reason: 'fraud', score: 9 }),
		async () => {},
		() => Promise.reject(new Error('HTTP 503')),
		() => Promise.reject('not an Error'),
		() => Promise.reject(new jobq.Snooze('1 hour')),
	];
	const ids = await job.enqueueMany(pool, [...actions.keys()]);
	const handler = (all) => Promise.allSettled(all.map((n) => actions[n]()));
	await newWorker(name).handleMany(job, { size: 5, wait: 50 }, handler).run();
	const jobs = await Promise.all(ids.map((id) => jobq.getJob(pool, id)));
	assert.deepEqual(
		jobs.map(({ state, result }) => result ?? state),
		[await actions[0](), 'completed', 'dead', 'dead', 'delayed'],
	);
	assert.match(jobs[2].lastError, /HTTP 503/);
});

test('concurrent calls cannot give a default schedule name different contents', async (t) => {
	const job = jobq.defineJob('report', { queue: await queue(t) });
	const [first, same, other] = await Promise.allSettled([
		job.schedule(pool, '@yearly', { region: 'eu', format: 'pdf' }),
		job.schedule(pool, '@yearly', { format: 'pdf', region: 'eu' }),
		job.schedule(pool, '@yearly', { region: 'us', format: 'pdf' }),
	]);
	assert.deepEqual([first.reason, same.reason], [undefined, undefined]);
	assert.match(other.reason.message, /Give each schedule its own name/);
});

test('a time given as text needs ISO 8601 with an offset', async (t) => {
	const job = jobq.defineJob('job', { queue: await queue(t) });
	for (const runAt of [
		'2040-03-05t00:00z',
		'2040-03-05 09:00:00.0+09',
		'2040-03-04T23:30-0030',
	]) {
		const id = await job.enqueue(pool, {}, { runAt });
		assert.deepEqual((await jobq.getJob(pool, id)).runAt, new Date('2040-03-05T00:00Z'));
	}
	const local = { toJSON: () => '2040-03-05T09:00' };
	for (const runAt of ['2040-03-05T09:00', '2040-03-05', '03/05/2040 09:00Z', 'now', local]) {
		await assert.rejects(job.enqueue(pool, {}, { runAt }), /ISO 8601 time with an offset/);
		await assert.rejects(jobq.alterJob(pool, '1', { runAt }), /ISO 8601/);
	}
});

test('a job cannot start a line in the default log', async (t) => {
	const printed = t.mock.method(console, 'error', () => {});
	const name = await queue(t, 'max_attempts => 1');
	const forged = 'a\nforged\r\x1b[2J\x85\u2028';
	const job = jobq.defineJob('job', { queue: name });
	await job.enqueue(pool, {}, { groupKey: forged });
	await new jobq.Worker(url, { queues: { [name]: 1 }, untilEmpty: true })
		.handle(job, () => assert.fail(forged))
		.run();
	const text = printed.mock.calls.map((call) => call.arguments[0]).join('\n');
	assert.match(text, /group a\\nforged\\u000d\\u001b\[2J\\u0085\\u2028 is blocked/);
	for (const line of text.split('\n')) assert.match(line, /^(jobq: | {2})[^\p{Cc}\u2028]*$/u);
});

test("an invalid option's error does not show the payload", async () => {
	const job = jobq.defineJob('job', { queue: 'q', groupKey: (payload) => payload.user });
	for (const user of [{ password: 'secret' }, ['secret']]) {
		await assert.rejects(job.enqueue(pool, { user }), ({ message }) => !/secret/.test(message));
	}
});

test('runAll() stops a cancelled workflow without throwing', async (t) => {
	const job = jobq.defineJob('job', { queue: await queue(t) });
	const client = await pool.connect();
	newWorker(job.queue).handle(job, async (_, running) => {
		await running.step('load', () => jobq.cancel(client, running.id));
		await running.step('publish', () => assert.fail('the step started'));
	});
	try {
		await client.query('BEGIN');
		const id = await job.enqueue(client, {});
		await jobq.runAll(client, [job]);
		assert.equal((await jobq.getJob(client, id)).state, 'cancelled');
	} finally {
		await client.query('ROLLBACK');
		client.release();
	}
});
