// Concurrent enqueues on a pg pool. The conformance suite covers errors and lost responses.
'use strict';

const assert = require('node:assert/strict');
const { AsyncLocalStorage } = require('node:async_hooks');
const { execFile } = require('node:child_process');
const test = require('node:test');
const { promisify } = require('node:util');
const { Client, Pool } = require('pg');
const { defineJob } = require('..');
const { url, sql, queue, until } = require('./support');

const range = (n) => Array.from({ length: n }, (_, i) => i);
const caller = new AsyncLocalStorage();

// Returns a job definition, a pool, and the statements that the pool's clients have run.
async function setUp(t, config = {}, PoolClass = Pool) {
	const statements = [];
	const pool = new PoolClass({ connectionString: url, ...config });
	pool.on('connect', (client) => {
		client.query = (text, values, ...rest) => {
			const isShared = text.includes('unnest');
			statements.push({ text, values, isShared, caller: caller.getStore() });
			return Client.prototype.query.call(client, text, values, ...rest);
		};
	});
	t.after(() => pool.ending || pool.end());
	return { job: defineJob('send', { queue: await queue(t) }), pool, statements };
}

test('concurrent enqueues share statements outside their contexts, and get their own jobs', async (t) => {
	const { job, pool, statements } = await setUp(t);
	const other = defineJob('a "quoted",\nname', { queue: job.queue });
	const calls = range(1200).map((n) => ({
		name: (n % 5 === 0 ? other : job).name,
		payload: [n, null, '', `\\n"\n${n}`, { n }][n % 5],
		priority: n % 3 === 0 ? n : 1000,
	}));
	const ids = await Promise.all(
		calls.map(({ name, payload, priority }, n) =>
			caller.run(n, () =>
				(name === job.name ? job : other).enqueue(pool, payload, n % 3 ? {} : { priority }),
			),
		),
	);
	const stored = `SELECT name, payload, priority
		FROM unnest($1::bigint[]) WITH ORDINALITY x (id, n), jobq.job(id) ORDER BY n`;
	assert.deepEqual(await sql(stored, [ids]), calls);
	assert.deepEqual(statements.map((one) => one.caller).sort(), [
		0,
		1,
		...Array(3).fill(undefined),
	]);
	await until('the clients are released', () => pool.idleCount === pool.totalCount);
});

test('a statement has at most 1 MB of payloads', async (t) => {
	const { job, pool, statements } = await setUp(t);
	await Promise.all(range(14).map(() => job.enqueue(pool, '€'.repeat(80000))));
	const sizes = statements.map(({ values }) => Math.round(values[1].length / 80000));
	assert.deepEqual(sizes.sort(), [1, 1, 4, 4, 4]);
});

test('nothing is shared if the callers could differ, or a job could wait for a lock', async (t) => {
	class Scoped extends Pool {
		query(...args) {
			return super.query(...args);
		}
	}
	const cases = [
		{ config: { max: 1 } },
		{ PoolClass: Scoped },
		{ change: (pool) => (pool.connect = pool.connect.bind(pool)) },
		{ config: { Client: class extends Client {} } },
		{ options: { uniqueKey: 'key' } },
		{ options: { after: [] } },
	];
	for (const { config, PoolClass, change, options } of cases) {
		const { job, pool, statements } = await setUp(t, { max: 2, ...config }, PoolClass);
		change?.(pool);
		await Promise.all(range(6).map((n) => job.enqueue(pool, n, options)));
		assert.equal(statements.length, 6);
		await pool.end();
	}
});

// Runs code before loading jobq in a new process. Returns how many statements 20 enqueues needed.
async function statementsAfter(t, code) {
	const program = `const { Client, Pool } = require('pg');
		const wrap = (object, name) => {
			const original = object[name];
			object[name] = function (...args) { return original.apply(this, args); };
		};
		const pool = new Pool({ connectionString: '${url}' });
		${code};
		const job = require('..').defineJob('send', { queue: '${await queue(t)}' });
		let statements = 0;
		pool.on('connect', (client) => {
			const query = client.query.bind(client);
			client.query = (...args) => (statements++, query(...args));
		});
		Promise.all(Array.from({ length: 20 }, (_, n) => job.enqueue(pool, n)))
			.then(() => pool.end())
			.then(() => console.log(String(statements)));`;
	const run = promisify(execFile)(process.execPath, ['-e', program], { cwd: __dirname });
	return parseInt((await run).stdout);
}

test('a wrapper on query() prevents sharing, even if it precedes jobq', async (t) => {
	for (const prototype of ['Pool.prototype', 'Object.getPrototypeOf(Pool.prototype)'])
		assert.equal(await statementsAfter(t, `wrap(${prototype}, 'query')`), 20);
});

test("OpenTelemetry's hooks, and mock timers that precede jobq, leave sharing working", async (t) => {
	for (const code of [
		`wrap(Object.getPrototypeOf(Pool.prototype), 'connect'); wrap(Client.prototype, 'query');
			pool.on('acquire', () => {})`,
		"require('node:test').mock.timers.enable()",
	])
		assert.equal(await statementsAfter(t, code), 3);
});

test('a failed connection attempt fails only one call', async (t) => {
	let attempts = 0;
	const onConnect = () => assert.ok(++attempts > 4);
	const { job, pool } = await setUp(t, { onConnect, max: 2 });
	const results = await Promise.allSettled(range(20).map((n) => job.enqueue(pool, n)));
	assert.ok(results.filter(({ reason }) => reason).length <= 4);
});

test('closing the pool waits for earlier enqueues, and refuses later ones', async (t) => {
	const { job, pool } = await setUp(t);
	const calls = range(600).map((n) => job.enqueue(pool, n));
	const ended = pool.end();
	await assert.rejects(job.enqueue(pool, 'late'), /after calling end/);
	await ended;
	assert.equal(new Set(await Promise.all(calls)).size, 600);
});

// Runs a statement in a transaction that stays open until the returned function is called.
async function holdLock(text, values) {
	const client = new Client(url);
	await client.connect();
	await client.query('BEGIN');
	await client.query(text, values);
	return () => client.end();
}

const LOCK_JOBS = 'LOCK jobq_internal.job IN SHARE MODE';

test('closing a full pool waits for the calls that its busy clients can still send', async (t) => {
	const { job, pool } = await setUp(t, { max: 3 });
	const other = await pool.connect();
	const unlock = await holdLock(LOCK_JOBS);
	const calls = range(8).map((n) => job.enqueue(pool, n));
	await until('another sender waits for a client', () => pool.waitingCount > 0);
	await Promise.all([pool.end(), other.release(), unlock()]);
	assert.equal(new Set(await Promise.all(calls)).size, 8);
});

test('a cancelled statement is not sent again', async (t) => {
	const { job, pool, statements } = await setUp(t, { statement_timeout: 100 });
	const unlock = await holdLock(LOCK_JOBS);
	const results = await Promise.allSettled(range(10).map((n) => job.enqueue(pool, n)));
	await unlock();
	assert.deepEqual(new Set(results.map(({ reason }) => reason.code)), new Set(['57014']));
	assert.equal(statements.length, 3);
});

test("a grouped job's lock wait does not delay other jobs", async (t) => {
	const { job, pool } = await setUp(t);
	const alter = 'SELECT jobq.alter_queue($1, group_concurrency => 3)';
	const unlock = await holdLock(alter, [job.queue]);
	const calls = range(9).map((n) => job.enqueue(pool, n, n === 5 ? { groupKey: 'g' } : {}));
	await Promise.all(calls.filter((_, n) => n !== 5));
	await unlock();
	await calls[5];
});

test('an enqueue does not wait behind statements that hang', async (t) => {
	let hung = 0;
	const { promise: released, resolve } = Promise.withResolvers();
	const { job, pool } = await setUp(t);
	pool.on('connect', (client) => {
		const { query } = client;
		client.query = (...args) =>
			hung++ < 2 ? released.then(() => query(...args)) : query(...args);
	});
	const stuck = range(2).map((n) => job.enqueue(pool, n));
	await until('two statements hang', () => hung === 2);
	await Promise.all(range(5).map((n) => job.enqueue(pool, n)));
	resolve();
	await Promise.all(stuck);
});

test('a stream of enqueues lets other queries use the pool', async (t) => {
	const { job, pool, statements } = await setUp(t, { max: 2 });
	let isDone = false;
	const streams = range(20).map(async (n) => {
		while (!isDone) await job.enqueue(pool, n);
	});
	await until('the enqueues share statements', () => statements.some((one) => one.isShared));
	await pool.query('SELECT');
	isDone = true;
	await Promise.all(streams);
});

test('concurrent enqueues create their queue, and all fail if they cannot connect', async (t) => {
	const { job, pool } = await setUp(t);
	await sql('SELECT jobq.drop_queue($1)', [job.queue]);
	assert.equal(new Set(await Promise.all(range(9).map((n) => job.enqueue(pool, n)))).size, 9);

	const broken = new Pool({ connectionString: `${url}_missing` });
	const results = await Promise.allSettled(range(9).map((n) => job.enqueue(broken, n)));
	assert.deepEqual(new Set(results.map(({ reason }) => reason.code)), new Set(['3D000']));
});
