// Application test helpers, tracing, and importing the library.
'use strict';

const test = require('node:test');
const assert = require('node:assert/strict');
const { execFileSync, spawn } = require('child_process');
const { once } = require('events');
const fs = require('fs');
const os = require('os');
const path = require('path');
const { Client, Pool } = require('pg');
const { defineJob, Worker, enqueued, getJob, runAll, Snooze } = require('..');
const { url, sql, queue, until, untilJobs, verify, quiet } = require('./support');

const db = { query: sql };

test('middleware sees a timeout error whether the handler throws or returns', async (t) => {
	const name = await queue(t);
	const errors = [];
	const aroundJob = [(_, next) => next().catch((error) => errors.push(error.message))];
	const job = defineJob('hang', { queue: name, timeout: '1 s', maxAttempts: 1, aroundJob });
	const worker = new Worker(url, { queues: { [name]: 2 }, maxJobs: 2, logger: quiet });
	worker.handle(job, async (throws, { signal }) => {
		await once(signal, 'abort');
		if (throws) signal.throwIfAborted();
	});
	await job.enqueueMany(db, [true, false]);
	await worker.run();
	assert.deepEqual(errors, ['hang timed out', 'hang timed out']);
	await verify();
});

test('a middleware error fails the job even if outer middleware catches it', async (t) => {
	const aroundJob = [(_, next) => next().catch(() => {}), () => assert.fail('no key')];
	const job = defineJob('sealed', { queue: await queue(t), maxAttempts: 1, aroundJob });
	new Worker(url, { queues: { [job.queue]: 1 } }).handle(job, () => {});
	await job.enqueue(db);
	await assert.rejects(runAll(url, [job]), /no key/);
	assert.throws(() => defineJob('a', { queue: 'q', aroundJob: String }), /array of functions/);
});

test('perform() runs a handler without a database', async () => {
	const job = defineJob('greet', { queue: 'q', parse: ({ name }) => ({ name: String(name) }) });
	await assert.rejects(job.perform({}), /"greet" has no handler yet/);
	new Worker(url, { queues: { q: 1 } }).handle(
		job,
		{ tx: () => {} },
		async ({ name }, me, tx) => {
			if (me.attempt === 1) throw new Snooze('1 min');
			tx.push(await me.step('count', () => 5));
			return `hello ${name}`;
		},
	);
	await assert.rejects(job.perform({ name: 7 }), Snooze);
	const tx = [];
	assert.equal(
		await job.perform({ name: 7 }, { attempt: 2, steps: { count: 6 }, tx }),
		'hello 7',
	);
	assert.deepEqual(tx, [6]);
});

test('perform() delivers signals, and refuses null', async () => {
	const job = defineJob('wait', { queue: 'q' });
	new Worker(url, { queues: {} }).handle(job, (_, me) => me.suspend('paid'));
	assert.equal(await job.perform({}, { signals: { paid: 'yes' } }), 'yes');
	assert.equal(await job.perform({}, { signals: { paid: undefined } }), true);
	assert.equal(await job.perform({}), null);
	await assert.rejects(job.perform({}, { signals: { paid: null } }), /cannot be null/);
});

test('the test helpers refuse every kind of wait in a transactional handler', async (t) => {
	const pool = new Pool({ connectionString: url });
	t.after(() => pool.end());
	const name = await queue(t);
	const [parent, child] = ['parent', 'child'].map((job) => defineJob(job, { queue: name }));
	const waits = [
		(job) => job.suspend('paid'),
		(job) => job.run('one', child, 1),
		(job) => job.runMany('none', child, []),
		async (job) => (await job.start('one', child, 1)).result(),
	];
	new Worker(url, { queues: {} })
		.handle(parent, { tx: pool }, (i, job) => waits[i](job).catch(() => {}))
		.handle(child, () => {});
	const client = await pool.connect();
	try {
		await client.query('BEGIN');
		for (const i of waits.keys()) {
			await assert.rejects(parent.perform(i, { signals: { paid: 1 } }), /cannot wait/);
			await parent.enqueue(client, i);
			await assert.rejects(runAll(client, [parent, child]), /cannot wait/);
		}
	} finally {
		client.release(true);
	}
});

test("runAll() accepts a pattern's definition next to that of a matching queue", async (t) => {
	const [first, second] = [await queue(t), await queue(t)];
	const define = (name) => defineJob('send', { queue: name });
	const handled = [define('queue *'), define(first)];
	const worker = new Worker(url, { queues: {} });
	for (const job of handled) worker.handle(job, () => job.queue);
	const ids = [await define(first).enqueue(db, {}), await define(second).enqueue(db, {})];
	await runAll(url, handled);
	const results = await Promise.all(ids.map(async (id) => (await getJob(db, id)).result));
	assert.deepEqual(results, [first, 'queue *']);
});

test('perform() round-trips step results through JSON, like a worker', async () => {
	const job = defineJob('reserve', { queue: 'q' });
	const big = () => 2n ** 64n;
	new Worker(url, { queues: { q: 1 } }).handle(job, (make, me) =>
		me.step('part', { date: () => ({ at: new Date(0) }), none: () => {}, big }[make]),
	);
	assert.deepEqual(await job.perform('date'), { at: new Date(0) });
	assert.strictEqual(await job.perform('none'), null);
	assert.strictEqual(await job.perform('big'), 2n ** 64n);
});

test('runAll() runs all jobs that become due within the "ahead" interval', async (t) => {
	const name = await queue(t);
	const seen = [];
	const first = defineJob('first', { queue: name });
	const second = defineJob('second', { queue: name });
	const worker = new Worker(url, { queues: { [name]: 1 } });
	worker.handle(first, async (n) => {
		seen.push(`first ${n}`);
		await second.enqueue(db, n, { delay: '1 hour' });
	});
	worker.handle(second, (n) => {
		seen.push(`second ${n}`);
	});
	await first.enqueue(db, 1);
	await runAll(url, [first, second]);
	assert.deepEqual(seen, ['first 1']);
	assert.deepEqual(await enqueued(db, second), [1]);
	await first.enqueue(db, 2, { delay: '50 min' });
	await first.enqueue(db, 3, { delay: '3 days' });
	await second.schedule(db, '30 2 * * *', 'daily', { name });
	await runAll(url, [first, second], { ahead: '2 days' });
	assert.deepEqual(
		seen.filter((line) => !/daily/.test(line)),
		['first 1', 'first 2', 'second 1', 'second 2'],
	);
	assert.equal(seen.filter((line) => /daily/.test(line)).length, 2);
	assert.deepEqual(await enqueued(db, first), [3]);
	await sql("SELECT jobq.test_clock('0')");
	await verify();
});

test('runAll() works with fake timers', { timeout: 60000 }, async (t) => {
	const job = defineJob('timeless', { queue: await queue(t) });
	new Worker(url, { queues: { [job.queue]: 1 } }).handle(job, () => {});
	await job.enqueueMany({ query: sql }, [1, 2]);
	for (const name of ['setImmediate', 'setTimeout', 'setInterval']) {
		t.mock.method(globalThis, name, () => {});
	}
	await runAll(url, [job]).finally(() => t.mock.restoreAll());
	const states = await sql('SELECT DISTINCT state FROM jobq.jobs WHERE queue = $1', [job.queue]);
	assert.deepEqual(states, [{ state: 'completed' }]);
});

test('runAll() respects rate limits and rethrows handler errors', async (t) => {
	const name = await queue(t, "rate_limit => 1, rate_interval => '1 hour'");
	const call = defineJob('call', { queue: name });
	const seen = [];
	new Worker(url, { queues: { [name]: 1 } }).handle(call, (n) => {
		seen.push(Number(6n / BigInt(n)));
	});
	await call.enqueueMany(db, [1, 2, 3]);
	await runAll(url, [call]);
	assert.deepEqual(seen, [6]);
	await runAll(url, [call], { ahead: '1 day' });
	assert.deepEqual(seen, [6, 3, 2]);
	await call.enqueue(db, 0, { maxAttempts: 2 });
	await assert.rejects(runAll(url, [call]), /Division by zero/);
	await runAll(url, [call], { ahead: '1 day', ignoreErrors: true });
	await defineJob('other', { queue: name }).enqueue(db);
	await assert.rejects(runAll(url, [call], { ahead: '1 day' }), /no handler .* other/);
	await sql("SELECT jobq.test_clock('0')");
});

test("a handler's span is linked to the span that enqueued the job", async (t) => {
	const api = require('@opentelemetry/api');
	const core = require('@opentelemetry/core');
	const sdk = require('@opentelemetry/sdk-trace');
	const { AsyncLocalStorageContextManager } = require('@opentelemetry/context-async-hooks');
	const exporter = new sdk.InMemorySpanExporter();
	const spanProcessors = [new sdk.SimpleSpanProcessor({ exporter })];
	const propagators = [new core.W3CTraceContextPropagator(), new core.W3CBaggagePropagator()];
	api.trace.setGlobalTracerProvider(new sdk.TracerProvider({ spanProcessors }));
	api.context.setGlobalContextManager(new AsyncLocalStorageContextManager().enable());
	api.propagation.setGlobalPropagator(new core.CompositePropagator({ propagators }));
	t.after(() => api.trace.disable());
	const job = defineJob('traced', { queue: await queue(t) });
	const worker = new Worker(url, { queues: { [job.queue]: 1 }, logger: quiet });
	const tenants = [];
	worker.handle(job, (n) => {
		tenants.push(api.propagation.getActiveBaggage()?.getEntry('tenant')?.value);
		if (n === 2) throw new Error('no');
	});
	const waits = defineJob('waits', { queue: job.queue });
	worker.handle(waits, (how, me) => (how === 'snooze' ? new Snooze('1 hour') : me.suspend('x')));
	await waits.enqueueMany(db, ['snooze', 'suspend']);
	const running = api.trace.getTracer('test').startActiveSpan('start', () => worker.run());
	const baggage = api.propagation.createBaggage({ tenant: { value: 'acme' } });
	const context = api.propagation.setBaggage(api.ROOT_CONTEXT, baggage);
	const tracer = api.trace.getTracer('test');
	const ids = await tracer.startActiveSpan('request', {}, context, async (span) => {
		const sent = [
			await job.enqueue(db, 1, { headers: { mine: 1 } }),
			...(await job.enqueueMany(db, [2], { maxAttempts: 1 })),
		];
		span.end();
		return sent;
	});
	await untilJobs([ids[0]], 'completed');
	await untilJobs([ids[1]], 'dead');
	worker.stop();
	await running;
	const spans = exporter.getFinishedSpans();
	const request = spans.find((span) => span.name === 'request').spanContext();
	const handled = spans.filter((span) => span.attributes['jobq.job.name'] === 'traced');
	assert.deepEqual(tenants, ['acme', 'acme']);
	assert.deepEqual(
		handled.map((span) => span.links[0].context.spanId),
		[request.spanId, request.spanId],
	);
	assert.ok(handled.every((span) => span.parentSpanContext === undefined));
	const outcomes = spans
		.filter((span) => span.name === `process ${job.queue}`)
		.map(({ attributes, status }) => `${attributes['jobq.outcome']} ${status.code}`);
	assert.deepEqual(outcomes.sort(), ['completed 0', 'failed 2', 'snoozed 0', 'suspended 0']);
	assert.equal((await sql('SELECT headers FROM jobq.job($1)', [ids[0]]))[0].headers.mine, 1);
});

test('every export is available as a named ES module import', (t) => {
	const dir = fs.mkdtempSync(path.join(os.tmpdir(), 'jobq-import-'));
	t.after(() => fs.rmSync(dir, { recursive: true }));
	fs.mkdirSync(path.join(dir, 'node_modules'));
	fs.symlinkSync(path.join(__dirname, '..'), path.join(dir, 'node_modules', 'jobq-client'));
	const names = Object.keys(require('..')).filter((name) => name !== 'default');
	fs.writeFileSync(
		path.join(dir, 'test.mjs'),
		`import { ${names.join(', ')} } from 'jobq-client';\nconsole.log(typeof ${names[0]});\n`,
	);
	assert.equal(
		execFileSync(process.execPath, [path.join(dir, 'test.mjs')], { encoding: 'utf8' }),
		'function\n',
	);
});

test('the CLI worker exits when its parent npx shell is killed', async (t) => {
	const name = await queue(t);
	const cwd = fs.mkdtempSync(path.join(os.tmpdir(), 'jobq-'));
	t.after(() => fs.rmSync(cwd, { recursive: true }));
	const library = JSON.stringify(path.join(__dirname, '..'));
	const job = `require(${library}).defineJob('a', { queue: '${name}' })`;
	const source = `module.exports = (w) => w.handle(${job}, () => {})`;
	fs.writeFileSync(path.join(cwd, 'jobs.js'), source);
	const command = [process.execPath, require.resolve('../dist/cli.js'), 'jobs.js'];
	const env = { ...process.env, DATABASE_URL: url, npm_lifecycle_script: "'jobq'" };
	const shell = spawn('sh', ['-c', '"$@"; :', 'sh', ...command], { cwd, env, detached: true });
	let closed = false; // set once both the shell and the worker have closed their pipes
	shell.on('close', () => (closed = true));
	t.after(() => closed || process.kill(-shell.pid, 'SIGKILL'));
	await defineJob('a', { queue: name }).enqueue(db, {});
	const done = "SELECT FROM jobq.jobs WHERE queue = $1 AND state = 'completed'";
	await until('the job has run', async () => (await sql(done, [name])).length > 0);
	shell.kill();
	await until('the worker has exited', () => closed);
	await verify();
});

test('perform() runs child jobs and delivers the first signal that matches anyOf', async () => {
	const check = defineJob('check', { queue: 'q' });
	const parent = defineJob('parent', { queue: 'q' });
	new Worker(url, { queues: { q: 1 } })
		.handle(check, (number) => (number > 0 ? number : Promise.reject(new Error('too small'))))
		.handle(parent, async (numbers, job) => [
			await job.runMany('all', check, numbers),
			await job.suspend('decision', { anyOf: ['yes', 'no'] }),
		]);
	assert.deepEqual(await parent.perform([1, 2], { signals: { other: 0, no: 1, yes: 2 } }), [
		[1, 2],
		{ name: 'no', payload: 1 },
	]);
	await assert.rejects(parent.perform([1, 0]), (error) => {
		assert.equal(error.message, 'child 1 (check) is dead: Error: too small');
		return error.children[0].result === 1;
	});
});

test('a transactional handler can start a child job whose queue does not exist yet', async (t) => {
	const name = await queue(t);
	const pool = new Pool({ connectionString: url });
	t.after(() => pool.end());
	t.after(() => sql('SELECT jobq.drop_queue($1, force => true)', [`${name}.children`]));
	const double = defineJob('double', { queue: `${name}.children` });
	const parent = defineJob('parent', { queue: name });
	new Worker(url, { queues: { [name]: 1, [double.queue]: 1 } })
		.handle(
			parent,
			{ tx: pool },
			async (number, job) => void (await job.start('one', double, number)),
		)
		.handle(double, (number) => 2 * number);
	await parent.enqueue(db, 21);
	await runAll(url, [parent]);
	assert.deepEqual(await enqueued(db, double), [21]);
	await verify();
});

test("a step that outlives its handler does not abort runAll()'s transaction", async (t) => {
	const job = defineJob('late', { queue: await queue(t) });
	const client = new Client(url);
	await client.connect();
	t.after(() => client.end());
	let finishStep;
	new Worker(url, { queues: {} }).handle(job, async (_, me) => {
		await new Promise((started) => {
			const work = () =>
				new Promise((resolve) => {
					finishStep = resolve;
					started();
				});
			me.step('late', work).catch(() => {});
		});
	});
	const query = (text, values) => {
		if (text.includes('jobq.complete(')) finishStep();
		return client.query(text, values);
	};
	await client.query('BEGIN');
	const id = await job.enqueue(client, 1);
	await runAll({ query }, [job]);
	assert.equal((await getJob(client, id)).state, 'completed');
	await client.query('ROLLBACK');
});

test("runAll() applies a handler's attempt limit to a job from SQL", async (t) => {
	const job = defineJob('charge', { queue: await queue(t), maxAttempts: 1 });
	new Worker(url, { queues: {} }).handle(job, () => assert.fail('declined'));
	const pool = new Pool({ connectionString: url });
	const client = await pool.connect();
	try {
		for (const target of [url, client]) {
			if (target === client) await client.query('BEGIN');
			const enqueue = "SELECT jobq.enqueue($1, '{}', 'charge') AS id";
			const [{ id }] = (await client.query(enqueue, [job.queue])).rows;
			await runAll(target, [job], { ignoreErrors: true });
			const { state, attempt } = await getJob(client, id);
			assert.deepEqual([state, attempt], ['dead', 1]);
		}
	} finally {
		client.release();
		await pool.end();
	}
});
