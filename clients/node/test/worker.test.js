// Worker behavior that the cross-language conformance scenarios do not cover.
'use strict';

const test = require('node:test');
const assert = require('node:assert/strict');
const { execFileSync } = require('child_process');
const { setTimeout: sleep, setImmediate } = require('timers/promises');
const { AsyncLocalStorage } = require('async_hooks');
const { Client, Pool } = require('pg');
const { defineJob, Worker, signal, Discard, runAll, getJob } = require('..');
const { Connection } = require('../dist/db/connection');
const { errorText } = require('../dist/job/error-text');
const { expandHosts } = require('../dist/db/hosts');
const { JobRun } = require('../dist/worker/claimed-job');
const { createJob } = require('../dist/worker/job-store');
const { sendBatch } = require('../dist/worker/operations');
const { ResultWriter } = require('../dist/worker/results');
const { url, sql, queue, until, untilJobs, freePort, verify, loggerInto } = require('./support');

// Runs a worker until the test ends.
function work(t, queues, handlers, options) {
	const log = [];
	const worker = new Worker(url, { queues, logger: loggerInto(log), ...options });
	for (const [job, ...rest] of handlers) worker.handle(job, ...rest);
	const running = worker.run();
	t.after(async () => {
		worker.stop();
		await running;
	});
	return { worker, log };
}

test('a worker never exceeds its concurrency for a queue', async (t) => {
	const job = defineJob('count', { queue: await queue(t) });
	let running = 0;
	let most = 0;
	work(t, { [job.queue]: 3 }, [
		[
			job,
			async () => {
				most = Math.max(most, ++running);
				await sleep(5);
				running--;
			},
		],
	]);
	const ids = await job.enqueueMany({ query: sql }, Array(60).fill({}));
	await untilJobs(ids, 'completed');
	assert.equal(most, 3);
});

test('AsyncLocalStorage stores do not leak between jobs or from worker startup', async (t) => {
	const job = defineJob('store', { queue: await queue(t) });
	const storage = new AsyncLocalStorage();
	const aroundJob = [(_, next) => storage.run('middleware', next)];
	const many = defineJob('many', { queue: job.queue, aroundJob });
	const seen = [];
	const handler = async () => {
		seen.push(storage.getStore());
		storage.enterWith('job');
	};
	const { worker } = storage.run('start', () => work(t, { [job.queue]: 2 }, [[job, handler]]));
	worker.handleMany(many, { size: 2, wait: 60000 }, handler);
	for (const kind of [job, many, job]) {
		await untilJobs(await kind.enqueueMany({ query: sql }, [{}, {}]), 'completed');
	}
	const client = new Client(url);
	await client.connect();
	try {
		await client.query('BEGIN');
		await job.enqueueMany(client, [{}, {}]);
		await storage.run('test', () => runAll(client, [job]));
	} finally {
		await client.end();
	}
	assert.deepEqual(seen, Array(7).fill(undefined));
});

test('malformed errors and thenables fail the job without crashing the worker', async (t) => {
	const job = defineJob('odd', { queue: await queue(t, 'max_attempts => 1') });
	const throwOdd = () => {
		throw Object.create(null);
	};
	const handlers = [
		throwOdd,
		async () => throwOdd(),
		() => ({ then: throwOdd }),
		() => Object.defineProperty({}, 'then', { get: throwOdd }),
	];
	work(t, { [job.queue]: 1 }, [[job, (n) => handlers[n]()]]);
	await untilJobs(await job.enqueueMany({ query: sql }, [...handlers.keys()]), 'dead');
});

test('jobs in a group run in order, even after a failure', async (t) => {
	const job = defineJob('step', { queue: await queue(t) });
	const seen = [];
	const failed = new Set();
	const running = new Set();
	work(t, { [job.queue]: 10 }, [
		[
			job,
			async ({ group, n }) => {
				assert.ok(!running.has(group));
				running.add(group);
				await sleep(n % 3);
				running.delete(group);
				if (n % 20 === 7 && !failed.has(`${group} ${n}`)) {
					failed.add(`${group} ${n}`);
					throw new Error('once');
				}
				seen.push([group, n]);
			},
		],
	]);
	const payloads = Array.from({ length: 400 }, (_, i) => ({ group: `g${i % 4}`, n: i >> 2 }));
	const ids = await job.enqueueMany({ query: sql }, payloads, {
		groupKeys: payloads.map((p) => p.group),
	});
	await untilJobs(ids, 'completed');
	for (let g = 0; g < 4; g++) {
		assert.deepEqual(
			seen.filter(([group]) => group === `g${g}`).map(([, n]) => n),
			Array.from({ length: 100 }, (_, n) => n),
		);
	}
	assert.equal(failed.size, 20);
	await verify();
});

test("a busy queue's next job starts as soon as a slot is free", async (t) => {
	const slow = defineJob('slow', { queue: await queue(t) });
	const idle = await queue(t);
	const starts = [];
	work(t, { [idle]: 1, [slow.queue]: 1 }, [
		[
			slow,
			async () => {
				starts.push(performance.now());
				await sleep(150);
			},
		],
	]);
	const ids = await slow.enqueueMany({ query: sql }, Array(6).fill({}));
	await untilJobs(ids, 'completed');
	const pauses = starts
		.slice(1)
		.map((at, i) => at - starts[i])
		.sort((a, b) => a - b);
	assert.ok(pauses[2] < 500, `gaps between job starts are too long: ${pauses} ms`);
});

test('a worker can process more than 64 queues', async (t) => {
	const names = [];
	for (let i = 0; i < 70; i++) names.push(await queue(t));
	const jobs = names.map((name) => defineJob('one', { queue: name }));
	const anyQueue = defineJob('one', { queue: '*' });
	work(t, Object.fromEntries(names.map((name) => [name, 1])), [[anyQueue, () => 'done']]);
	const ids = [];
	for (const job of jobs) ids.push(await job.enqueue({ query: sql }));
	await untilJobs(ids, 'completed');
});

test("a missing queue does not block the worker's other queues", async (t) => {
	const job = defineJob('one', { queue: await queue(t) });
	work(t, { missing: 1, [job.queue]: 1 }, [[job, () => 'done']]);
	await untilJobs(
		[await job.enqueue({ query: sql }), await job.enqueue({ query: sql })],
		'completed',
	);
});

test('an unstorable result does not affect other results in the same batch', async (t) => {
	const job = defineJob('result', { queue: await queue(t, 'max_payload_bytes => 100') });
	const bad = { 3: 'a\0b', 7: 'x'.repeat(200), 11: '\ud800', 12: {} };
	bad[12].itself = bad[12];
	const tokens = new Set();
	const { log } = work(t, { [job.queue]: 20 }, [
		[
			job,
			(n, me) => {
				if (me.groupKey !== null) tokens.add(me.token);
				return bad[n] ?? n;
			},
		],
	]);
	// Warm up with quick jobs, so that the worker claims several jobs per group lease.
	await untilJobs(await job.enqueueMany({ query: sql }, Array(3000).fill('quick')), 'completed');
	const payloads = Array.from({ length: 20 }, (_, i) => i);
	const ids = await job.enqueueMany({ query: sql }, payloads, {
		groupKeys: payloads.map((i) => (i > 4 && i < 14 ? 'one' : null)),
	});
	await untilJobs(ids, 'completed');
	assert.ok(tokens.size < 5, `expected under 5 leases for 9 grouped jobs, got ${tokens.size}`);
	const rows = await sql(
		'SELECT payload, result FROM jobq.jobs WHERE job_id = ANY ($1) ORDER BY job_id',
		[ids],
	);
	assert.deepEqual(
		rows.map(({ result }) => (typeof result.jobq_dropped === 'string' ? 'dropped' : result)),
		payloads.map((n) => (n in bad ? 'dropped' : n)),
	);
	assert.equal(log.filter((line) => /result could not be stored/.test(line)).length, 4);
	await verify();
});

test('a suspended job keeps its step results and progress when a signal resumes it', async (t) => {
	const job = defineJob('order', { queue: await queue(t) });
	let charged = 0;
	work(t, { [job.queue]: 1 }, [
		[
			job,
			async (order, me) => {
				const receipt = await me.step('charge', () => ({ number: ++charged }));
				me.progress({ percent: 50 });
				const paid = await me.suspend('paid', { timeout: '1 hour' });
				const late = await me.suspend('late', { timeout: 0 });
				return { receipt, paid, late };
			},
		],
	]);
	const id = await job.enqueue({ query: sql });
	await untilJobs([id], 'suspended');
	assert.equal(await signal({ query: sql }, id, 'paid', { euro: 30 }), 'woken');
	await untilJobs([id], 'completed');
	const [{ result, progress }] = await sql('SELECT result, progress FROM jobq.job($1)', [id]);
	assert.deepEqual(result, { receipt: { number: 1 }, paid: { euro: 30 }, late: null });
	assert.deepEqual(progress, { percent: 50 });
});

test('a handler can fail inside a step that its middleware has started', async (t) => {
	const job = defineJob('wrapped', { queue: await queue(t), maxAttempts: 1 });
	const aroundJob = [(me, next) => me.step('all', next)];
	work(t, { [job.queue]: 1 }, [[job, () => Promise.reject(new Error('no'))]], { aroundJob });
	const id = await job.enqueue({ query: sql });
	await untilJobs([id], 'dead');
	const [{ last_error: error }] = await sql('SELECT last_error FROM jobq.job($1)', [id]);
	assert.match(error, /^Error: no\n +at /);
});

test('a progress update after the job commits is not treated as a lost lease', async (t) => {
	const late = Object.assign(new Error('lost'), { code: 'JQ001', severity: 'ERROR' });
	const query = t.mock.fn(() => Promise.reject(late));
	const results = new ResultWriter({ query }, { job: assert.fail }, {});
	t.after(() => results.close());
	const run = new JobRun(['1', '1'], 0);
	createJob(run, results, { definition: {} }).progress(1);
	await results.flush(run);
	assert.equal(query.mock.callCount(), 1);
	assert.equal(run.abortReason, null);
});

test('finishing a job flushes throttled progress for that job only', async (t) => {
	const calls = [];
	const query = async (text) => calls.push(/.*jobq\.(\w+)/s.exec(text)[1]) && [[null, null]];
	const results = new ResultWriter({ query }, { job: assert.fail }, { onRecorded() {} });
	t.after(() => results.close());
	const [slow, quick] = ['1', '2'].map((id) => new JobRun([id, id], 0));
	t.mock.method(performance, 'now', () => 0); // the throttle never expires
	const job = createJob(slow, results, { definition: {} });
	job.progress(1);
	await results.flush(slow);
	job.progress(2);
	results.complete(quick, null);
	await results.flush(quick);
	assert.deepEqual(calls.splice(0), ['progress', '_complete_many']);
	results.complete(slow, null);
	await results.flush(slow);
	assert.deepEqual(calls, ['progress', '_complete_many']);
});

test('an idle worker blocks in jobq._wait() after one empty claim', async (t) => {
	const job = defineJob('any', { queue: await queue(t) });
	const sent = t.mock.method(Connection.prototype, 'query').mock;
	const calls = () =>
		sent.calls.flatMap((call) => /dequeue_any|wait(?=\()/.exec(call.arguments[0]) ?? []);
	work(t, { [job.queue]: 1 }, [[job, calls]]);
	await until('the worker is waiting for jobs', () => calls().includes('wait'));
	const id = await job.enqueue({ query: sql });
	await untilJobs([id], 'completed');
	const [{ result }] = await sql('SELECT result FROM jobq.job($1)', [id]);
	assert.deepEqual(result, ['dequeue_any', 'wait', 'dequeue_any']);
});

test('enqueueMany adds all jobs or none', async (t) => {
	const job = defineJob('some', { queue: await queue(t) });
	const payloads = ['a', 'b'.repeat(300000), 'c'];
	await assert.rejects(job.enqueueMany({ query: sql }, payloads), /element 2 is too large/);
	assert.deepEqual(await sql('SELECT FROM jobq.jobs WHERE queue = $1', [job.queue]), []);
});

test('a definition can debounce jobs, and a skipped duplicate returns null', async (t) => {
	const db = { query: sql };
	const job = defineJob('index', {
		queue: await queue(t),
		uniqueKey: (payload) => payload.key ?? null,
		onConflict: 'replace',
		delay: '1 hour',
		maxDelay: '1 day',
	});
	assert.equal(await job.enqueue(db, { key: 1 }), await job.enqueue(db, { key: 1 }));
	assert.notEqual(await job.enqueue(db, {}), await job.enqueue(db, {}, { runAt: new Date() }));
	const plain = defineJob('index', { queue: job.queue });
	assert.equal(await plain.enqueue(db, {}, { uniqueKey: '1', onConflict: 'skip' }), null);
});

test('enqueue middleware can tell that a job is being scheduled', async (t) => {
	const mark = ([one], next) => {
		one.headers.scheduled = one.scheduled;
		return next();
	};
	const job = defineJob('each', { queue: await queue(t), aroundEnqueue: [mark] });
	await job.schedule({ query: sql }, '@yearly', 7, { headers: { a: 1 } });
	const text = 'SELECT headers FROM jobq.schedules WHERE queue = $1';
	assert.deepEqual(await sql(text, [job.queue]), [{ headers: { a: 1, scheduled: true } }]);
	await sql("SELECT jobq.unschedule('each')");
});

test("a handler's error is stored with its stack trace", async (t) => {
	const job = defineJob('broken', { queue: await queue(t) });
	work(t, { [job.queue]: 2 }, [
		[
			job,
			function handler(how) {
				if (how === 'discard') throw new Discard('no such address');
				if (how === 'nothing') return Promise.reject();
				throw new TypeError('a "quoted" {error} with \\ and \0');
			},
		],
	]);
	const ids = await job.enqueueMany({ query: sql }, ['error', 'discard', 'nothing'], {
		maxAttempts: 1,
	});
	await untilJobs(ids, 'dead');
	const errors = (
		await sql('SELECT last_error FROM jobq.jobs WHERE queue = $1 ORDER BY job_id', [job.queue])
	).map((row) => row.last_error);
	assert.match(errors[0], /^TypeError: a "quoted" {error} with \\ and \\x00\n\s+at .*handler/);
	assert.deepEqual(errors.slice(1), ['no such address', 'undefined']);
});

test('a failing logger does not affect jobs, and its error goes to stderr', async (t) => {
	const printed = t.mock.method(console, 'error', () => {}).mock;
	const job = defineJob('logged', { queue: await queue(t, 'max_attempts => 1') });
	for (const write of [() => assert.fail('no log'), async () => assert.fail('no log')]) {
		printed.resetCalls();
		const [bad, good] = await job.enqueueMany({ query: sql }, [false, true]);
		const logger = { info: write, warn: write, error: write };
		const worker = new Worker(url, { queues: { [job.queue]: 1 }, maxJobs: 2, logger });
		await worker.handle(job, (payload) => assert.ok(payload)).run();
		await untilJobs([bad], 'dead');
		await untilJobs([good], 'completed');
		assert.match(printed.calls[0].arguments[0], /the logger failed\)\n.*no log/);
	}
});

test("the health endpoint reports the worker's status", async (t) => {
	const job = defineJob('slow', { queue: await queue(t) });
	const port = await freePort();
	const { worker } = work(
		t,
		{ [job.queue]: 2 },
		[[job, (_, me) => sleep(60000, null, { signal: me.signal })]],
		{ health: port, stopAfter: 0 },
	);
	await job.enqueue({ query: sql });
	await until('the job is running', () => worker.health().running === 1);
	const response = await fetch(`http://127.0.0.1:${port}/`);
	assert.equal(response.status, 200);
	const health = await response.json();
	const seconds = health.lastClaimSeconds;
	assert.deepEqual(
		{ ...health, worker: typeof health.worker, lastClaimSeconds: typeof seconds },
		{
			healthy: true,
			problems: [],
			worker: 'string',
			connected: true,
			stopping: false,
			running: 1,
			lastClaimSeconds: 'number',
			lost: 0,
			unknown: [],
		},
	);
});

test('common setup mistakes produce descriptive errors', async () => {
	assert.throws(() => new Worker(url, {}), /queues must map queue names/);
	assert.throws(() => new Worker(url, { queues: { mail: 0 } }), /must be a positive integer/);
	assert.throws(() => defineJob('mail'), /requires a queue/);
	await assert.rejects(
		defineJob('mail', { queue: 'q' }).enqueue({ query: sql }, {}, { dealy: '1 hour' }),
		/unknown option "dealy". Did you mean "delay"/,
	);
	await assert.rejects(defineJob('mail', { queue: 'q' }).enqueue({}, {}), /must be a connection/);
});

test('defineJob(), new Worker() and handle() reject unknown options', () => {
	const job = defineJob('mail', { queue: 'q' });
	const worker = new Worker(url, { queues: { q: 1 } });
	assert.throws(() => defineJob('mail', { queue: 'q', runAt: 1 }), /unknown option "runAt"/);
	assert.throws(() => new Worker(url, { queues: { q: 1 }, port: 1 }), /unknown option "port"/);
	assert.throws(() => worker.handle(job, { transaction: {} }, () => {}), /"transaction"/);
});

test('registering a second handler for a job name throws', async () => {
	const jobs = [1, 2].map(() => defineJob('send', { queue: 'mail' }));
	const options = { queues: { mail: 1 } };
	const workers = jobs.map((job) => new Worker(url, options).handle(job, () => {}));
	assert.throws(() => workers[0].handle(jobs[1], () => {}), /already has a handler .*"send"/);
	await assert.rejects(runAll({ query: sql }, jobs), /"send" .*different handlers/);
});

test('stopAfter: Infinity does not overflow the shutdown timer', async (t) => {
	const job = defineJob('long', { queue: await queue(t) });
	const { worker } = work(t, { [job.queue]: 1 }, [], { stopAfter: Infinity });
	worker.handle(job, async (_, me) => {
		worker.stop();
		await sleep(20); // an overflowed shutdown timer would fire during this sleep
		return me.signal.aborted;
	});
	const id = await job.enqueue({ query: sql }, {});
	await untilJobs([id], 'completed');
	assert.deepEqual(await sql('SELECT result FROM jobq.job($1)', [id]), [{ result: false }]);
	for (const options of [{ stopAfter: NaN }, { stopAfter: '25 s' }, { stuckAfter: -1 }]) {
		assert.throws(() => new Worker(url, { queues: { q: 1 }, ...options }), /milliseconds/);
	}
});

test('an interval string without a unit is rejected', async () => {
	const job = defineJob('mail', { queue: 'q' });
	await assert.rejects(job.enqueue({ query: sql }, {}, { delay: '1200' }), /has no unit/);
});

test('only runUntilSignal() installs signal handlers, and it removes them on exit', async (t) => {
	const queues = { [await queue(t)]: 1 };
	const listeners = () => process.listenerCount('SIGTERM') + process.listenerCount('SIGINT');
	const before = listeners();
	const counts = [];
	for (const method of ['run', 'runUntilSignal']) {
		const worker = new Worker(url, { queues });
		const running = worker[method]();
		await until('the worker is healthy', () => worker.health().healthy);
		counts.push(listeners() - before);
		worker.stop();
		await running;
	}
	assert.deepEqual([...counts, listeners() - before], [0, 2, 0]);
});

test('stop() can be called at any time, waits for shutdown, and never rejects', async (t) => {
	const early = new Worker(assert.fail, { queues: { q: 1 } });
	await early.stop();
	await early.run();
	assert.throws(() => early.stop('SIGTERM'), /a non-negative number of milliseconds/);

	const job = defineJob('last', { queue: await queue(t) });
	let stopped;
	const { worker } = work(t, { [job.queue]: 1 }, []);
	worker.handle(job, () => void (stopped = worker.stop()));
	await assert.rejects(worker.run(), /is already running/);
	const id = await job.enqueue({ query: sql });
	await until('the job has started', () => stopped !== undefined);
	await stopped;
	assert.deepEqual(await sql('SELECT state FROM jobq.job($1)', [id]), [{ state: 'completed' }]);
	const timers = () => process.getActiveResourcesInfo().filter((one) => one === 'Timeout').length;
	const before = timers();
	worker.stop(60000);
	assert.equal(timers(), before);

	// Call stop() from the pool size warning during startup, just before run() fails on the invalid
	// port.
	let ended;
	const logger = loggerInto([]);
	const failing = new Worker(url, { queues: { [job.queue]: 2 }, health: -1, logger });
	logger.warn = () => (ended = failing.stop());
	failing.handle(job, { tx: new Pool({ max: 1 }) }, String);
	await assert.rejects(failing.run(), { code: 'ERR_SOCKET_BAD_PORT' });
	assert.equal(await ended.then(() => 'resolved'), 'resolved');
});

test('a worker warns once if its concurrency exceeds the transaction pool size', async (t) => {
	const [a, b, c] = [await queue(t), await queue(t), await queue(t)];
	const [small, enough] = [4, 2].map((max) => ({ tx: new Pool({ max }) }));
	const handlers = [
		[defineJob('one', { queue: a }), small, String],
		[defineJob('two', { queue: a }), small, String],
		[defineJob('one', { queue: b }), small, String],
		[defineJob('one', { queue: c }), enough, String],
	];
	const { worker, log } = work(t, { [a]: 3, [b]: 2, [c]: 2 }, handlers);
	await until('the worker is healthy', () => worker.health().healthy);
	assert.equal(log.filter((line) => line.includes('pool')).length, 1);
	assert.match(log[0], /has 5 slots .* has only 4 connections.*increase the pool's max/);
});

test("a closed pool stops the worker without using up the job's attempt", async (t) => {
	const job = defineJob('one', { queue: await queue(t) });
	const id = await job.enqueue({ query: sql }, 1, { maxAttempts: 1 });
	const tx = new Pool();
	await tx.end();
	const options = { queues: { [job.queue]: 1 }, untilEmpty: true, logger: loggerInto([]) };
	await assert.rejects(new Worker(url, options).handle(job, { tx }, String).run(), /is closed/);
	assert.match((await getJob({ query: sql }, id)).state, /ready|delayed/);
});

test('closing the pool while a job waits for a connection does not use an attempt', async (t) => {
	const job = defineJob('one', { queue: await queue(t) });
	const id = await job.enqueue({ query: sql }, 1, { maxAttempts: 1 });
	const tx = new Pool({ connectionString: url, max: 1 });
	const taken = await tx.connect();
	const options = { queues: { [job.queue]: 1 }, logger: loggerInto([]) };
	const running = new Worker(url, options).handle(job, { tx }, String).run();
	await until('the job is waiting for a connection', () => tx.waitingCount === 1);
	const closing = tx.end();
	taken.release();
	await Promise.all([closing, assert.rejects(running, /is closed/)]);
	assert.match((await getJob({ query: sql }, id)).state, /ready|delayed/);
});

test('a worker whose pool never frees up releases its job, and exits as stuck', async (t) => {
	const job = defineJob('one', { queue: await queue(t) });
	const id = await job.enqueue({ query: sql }, 1, { maxAttempts: 1, timeout: '6 s' });
	const tx = new Pool({ connectionString: url, max: 1 });
	const leaked = await tx.connect();
	t.after(() => {
		leaked.release();
		return tx.end();
	});
	const options = { queues: { [job.queue]: 1 }, stuckAfter: 100, logger: loggerInto([]) };
	await assert.rejects(new Worker(url, options).handle(job, { tx }, String).run(), /stuck/);
	const { state, attempt } = await getJob({ query: sql }, id);
	assert.match(state, /ready|delayed/);
	assert.equal(attempt, 0);
});

test('runAll() throws the error of a job that cannot get its transaction', async (t) => {
	const job = defineJob('one', { queue: await queue(t) });
	const error = new Error('no such tenant');
	new Worker(url, { queues: {} }).handle(job, { tx: () => Promise.reject(error) }, String);
	await job.enqueue({ query: sql }, 1);
	await assert.rejects(runAll(url, [job], { ignoreErrors: true }), error);
});

test("a worker keeps the password in a pool's options", () => {
	const { configs } = expandHosts(new Pool({ host: 'a,b', password: 'secret' }).options);
	assert.deepEqual(
		configs.map((config) => ({ ...config }).password),
		['secret', 'secret'],
	);
});

test('new Worker() rejects a pool as its database argument', () => {
	assert.throws(() => new Worker(new Pool(), { queues: { q: 1 } }), /TypeError.*not a pool/);
});

test("handle() warns if the worker does not process the job's queue", () => {
	const log = [];
	const worker = new Worker(url, { queues: { q: 1 }, logger: loggerInto(log) });
	for (const name of ['q', 'other']) worker.handle(defineJob(name, { queue: name }), () => {});
	assert.equal(log.length, 1);
	assert.match(log[0], /add "other" to the worker's queues/);
});

test('a promise is rejected as a payload', async (t) => {
	const job = defineJob('mail', { queue: await queue(t) });
	const promise = Promise.resolve(1);
	await assert.rejects(job.enqueue({ query: sql }, promise), /await it/);
	await assert.rejects(job.enqueueMany({ query: sql }, [1, promise]), /await it/);
	await assert.rejects(signal({ query: sql }, '1', 'paid', promise), /await it/);
});

test('perform() throws if a transactional handler is run without tx', async () => {
	const job = defineJob('book', { queue: 'q' });
	const worker = new Worker(url, { queues: { q: 1 } });
	worker.handle(job, { tx: new Pool() }, (_, me, tx) => tx.query(''));
	await assert.rejects(job.perform({}), /needs a transaction/);
});

test('promises in a result are awaited, and returning a generator fails the job', async (t) => {
	const job = defineJob('early', { queue: await queue(t, 'max_attempts => 1') });
	const inverse = async (n) => {
		await setImmediate();
		return Number(2n / BigInt(n));
	};
	function* lazy() {
		yield 1;
	}
	const handler = async (list) => (list.length > 0 ? list.map(inverse) : lazy());
	work(t, { [job.queue]: 3 }, [[job, handler]]);
	const [good, ...bad] = await job.enqueueMany({ query: sql }, [[1, 2], [1, 0], []]);
	await untilJobs(bad, 'dead');
	await untilJobs([good], 'completed');
	assert.deepEqual(await sql('SELECT result FROM jobq.job($1)', [good]), [{ result: [2, 1] }]);
});

test('error text includes causes, error codes and the stack trace', () => {
	assert.match(errorText({ message: 'no stock', code: 42 }), /no stock.*42/);
	const refused = Object.assign(new Error('refused'), { code: 'ECONNREFUSED' });
	const failed = new TypeError('fetch failed', { cause: new AggregateError([refused]) });
	assert.match(errorText(failed), /^TypeError: fetch failed; .*Caused by.*ECONNREFUSED/s);
	assert.match(errorText(new Discard(refused)), /^refused\nCaused by.*ECONNREFUSED/s);
	const long = errorText(new Error('x'.repeat(20000)));
	assert.ok(long.length <= 8192);
	assert.match(long, /\n +at .*worker\.test\.js/);
});

test('multiple hosts can be listed in a URL, its query string or a config object', () => {
	const places = (database) =>
		expandHosts(database)
			.configs.map((config) => new Client(config))
			.map(({ user, host, port }) => `${user} ${host} ${port}`);
	assert.deepEqual(places('postgres://u:p@a:1,[::1]:2,c/db?application_name=x'), [
		'u a 1',
		'u ::1 2',
		'u c 5432',
	]);
	assert.deepEqual(places('postgres://u@/db?host=a,/tmp&port=7'), ['u a 7', 'u /tmp 7']);
	assert.deepEqual(places({ user: 'u', host: 'a,b', port: '1,2' }), ['u a 1', 'u b 2']);
});

test('operation batches share a generic plan regardless of size and lock timeout', async (t) => {
	const connection = new Connection(url, 'results', { write() {} });
	t.after(() => connection.close());
	const query = (text, values = []) => connection.query(text, values, 60000);
	const operation = { action: 'release', run: { id: '1', token: '1' }, delay: '0' };
	for (let size = 1; size <= 8; size++) {
		await sendBatch(query, Array(size).fill(operation), size * 1000);
	}
	// PostgreSQL always starts with five custom plans.
	assert.deepEqual(await query('SELECT generic_plans FROM pg_prepared_statements'), [['3']]);
});

test('a direct connection prepares frequent statements, even after reconnecting', async (t) => {
	const connection = new Connection(url, 'claims', { write() {} });
	t.after(() => connection.close());
	const complete = (ids) =>
		connection.query('SELECT jobq._complete_many($1, $2, $3, 1)', [ids, '{}', null], 60000);
	for (let session = 0; session < 2; session++) {
		await assert.rejects(complete('{'), { code: '22P02' });
		await complete('{}');
		await complete('{}');
		const runs = 'SELECT generic_plans + custom_plans FROM pg_prepared_statements';
		assert.deepEqual(await connection.query(runs, [], 60000), [['2']]);
		connection.interrupt();
	}

	// Simulate an undetected pooler, which forwards the real backend PID but switches sessions.
	await complete('{}');
	await connection.query('DEALLOCATE ALL', [], 60000);
	await assert.rejects(complete('{}'), { disconnected: true });
	await complete('{}');
	assert.deepEqual(await connection.query('SELECT FROM pg_prepared_statements', [], 60000), []);
});

test('a job that arrives while a handler blocks the event loop does not time out', async (t) => {
	const scan = defineJob('scan', { queue: await queue(t) });
	const mail = defineJob('mail', { queue: await queue(t), maxAttempts: 1 });
	await sql(`SELECT jobq.alter_queue($1, timeout => '1 s')`, [mail.queue]);
	const enqueueAndLinger = `const db = new (require('pg').Pool)({ connectionString: '${url}' });
		db.query("SELECT jobq.enqueue('${mail.queue}', '{}', 'mail') FROM pg_sleep(0.1)")
			.then(() => db.query('SELECT pg_sleep(2)')).then(() => db.end())`;
	const block = async () => {
		await sql('SELECT'); // the worker sends its next claim in the meantime
		execFileSync(process.execPath, ['-e', enqueueAndLinger], { cwd: __dirname });
	};
	work(t, { [scan.queue]: 1, [mail.queue]: 1 }, [
		[scan, block],
		[mail, () => {}],
	]);
	await untilJobs([await scan.enqueue({ query: sql }, {})], 'completed');
	const [{ id }] = await sql('SELECT job_id AS id FROM jobq.jobs WHERE queue = $1', [mail.queue]);
	await untilJobs([id], 'completed');
});
