// Tests for handlers that run in child processes.
'use strict';

const test = require('node:test');
const assert = require('node:assert/strict');
const { AsyncLocalStorage } = require('async_hooks');
const fs = require('fs');
const os = require('os');
const path = require('path');
const { spawn } = require('child_process');
const execFile = require('util').promisify(require('child_process').execFile);
const { defineJob, Worker, inSubprocess, runAll, signal } = require('..');
const { WITH_PROCESS, NOT_STARTED } = require('../dist/worker/subprocess/pool');
const { Lifecycle } = require('../dist/job/lifecycle');
const { RunningJob } = require('../dist/job/running-job');
const { url, sql, queue, until, untilJobs, verify, quiet } = require('./support');

const db = { query: sql };
const column = async (name, id) =>
	(await sql(`SELECT ${name} AS value FROM jobq.job($1)`, [id]))[0].value;

// Writes the code to a temporary script that imports the library as jobq, and returns its path.
function program(t, code) {
	const dir = fs.mkdtempSync(path.join(os.tmpdir(), 'jobq-child-'));
	t.after(() => fs.rmSync(dir, { recursive: true }));
	const file = path.join(dir, 'program.js');
	const library = JSON.stringify(require.resolve('..'));
	fs.writeFileSync(file, `const jobq = require(${library}); ${code}`);
	return file;
}

function isAlive(pid) {
	try {
		return process.kill(pid, 0);
	} catch {
		return false;
	}
}

// Unlike isAlive(), returns false for zombies. An orphaned process may never be reaped.
function isRunning(pid) {
	try {
		return !fs.readFileSync(`/proc/${pid}/stat`, 'utf8').includes(') Z ');
	} catch {
		return false;
	}
}

test('a subprocess handler can use the job API, and its crashes are isolated', async (t) => {
	const job = defineJob('apart', { queue: await queue(t, 'max_attempts => 1') });
	const worker = new Worker(url, { queues: { [job.queue]: 2 }, logger: quiet });
	const running = worker.handle(job, inSubprocess(require.resolve('./in-subprocess'))).run();
	t.after(() => worker.stop());

	const [crash, discard, steps, ...others] = await job.enqueueMany(db, [
		...['crash', 'discard', 'steps'],
		...Array(50).fill('quick'),
	]);
	await untilJobs([steps], 'suspended');
	await signal(db, steps, 'paid', 30);
	await untilJobs([steps, ...others], 'completed');
	await untilJobs([crash, discard], 'dead');
	assert.deepEqual(await column('result', steps), [true, 30]);
	assert.match(await column('last_error', crash), /was killed by signal SIGKILL/);
	assert.match(
		await column('last_error', discard),
		/^no stock; caused by sold out\n.*in-subprocess\.js.*sold out/s,
	);

	const endless = await job.enqueueMany(db, ['spin', 'polite']);
	const pids = () => Promise.all(endless.map((id) => column('progress', id)));
	await until('both jobs are running', async () => (await pids()).every(Boolean));
	const processes = await pids();
	worker.stop(0);
	await running;
	await untilJobs(endless, 'dead');
	for (const id of endless) assert.match(await column('last_error', id), /grace period/);
	assert.deepEqual(processes.map(isAlive), [false, true]);
	await verify();
});

test('backoff() receives subprocess error properties and is also called on a crash', async (t) => {
	const file = program(
		t,
		`jobq.serveHandler((crashes) => {
			if (crashes) process.exit(3);
			throw Object.assign(new Error('busy'), { retryAfter: '2 hours' });
		});`,
	);
	const backoff = (_, error) => error.retryAfter ?? '1 hour';
	const job = defineJob('apart', { queue: await queue(t), backoff });
	new Worker(url, { queues: { [job.queue]: 1 } }).handle(job, inSubprocess(file));
	const ids = await job.enqueueMany(db, [true, false]);
	await runAll(url, [job], { ignoreErrors: true });
	const hours = (id) => column('(extract(epoch FROM run_at - now()) / 3600)::int', id);
	assert.deepEqual(await Promise.all(ids.map(hours)), [1, 2]);
});

test('a subprocess that exceeds maxMemory is replaced after its job', async (t) => {
	const maxMemory = process.memoryUsage.rss() + 100e6;
	const file = program(
		t,
		`const markExit = () => require('fs').writeFileSync(__filename + process.pid, '');
		jobq.serveHandler(({ leaks, fails }) => {
			if (leaks) globalThis.leak = Buffer.alloc(${maxMemory}, 1);
			if (leaks) process.on('exit', markExit);
			if (fails) throw new Error('broken');
			return process.pid;
		});`,
	);
	const job = defineJob('apart', { queue: await queue(t, 'max_attempts => 1') });
	const worker = new Worker(url, { queues: { [job.queue]: 1 }, maxMemory, logger: quiet });
	const handler = inSubprocess(file);
	const running = worker.handle(job, (...args) => handler(...args)).run();
	t.after(() => worker.stop());
	const pidOf = async (payload) => {
		const id = await job.enqueue(db, payload);
		await untilJobs([id], payload.fails ? 'dead' : 'completed');
		return column('result', id);
	};

	const first = await pidOf({});
	assert.equal(await pidOf({ leaks: true }), first);
	const second = await pidOf({});
	assert.notEqual(second, first);
	await pidOf({ leaks: true, fails: true });
	assert.notEqual(await pidOf({}), second);
	await until('both processes have exited', () => ![first, second].some(isRunning));
	assert.ok(fs.existsSync(file + first), 'the replaced process did not run its exit listeners');
	worker.stop();
	await running;
});

test('a parsed payload with a class instance cannot be sent to a subprocess', async () => {
	const parse = (to) => ({ at: new Date(), to: [new (class Address {})(), to] });
	const job = defineJob('apart', { queue: 'any', parse });
	const worker = new Worker(url, { queues: { any: 1 }, logger: quiet });
	worker.handle(job, inSubprocess(require.resolve('./in-subprocess')));
	await assert.rejects(job.perform('ada'), /cannot send an instance of Address/);
});

test('a transient subprocess startup failure fails only one job', async (t) => {
	const file = program(
		t,
		`const fs = require('fs');
		if (fs.existsSync(__filename + '.tried')) jobq.serveHandler(() => {});
		else fs.writeFileSync(__filename + '.tried', ''), process.exit(3);`,
	);
	const job = defineJob('apart', { queue: await queue(t, 'max_attempts => 1') });
	const [first, second] = await job.enqueueMany(db, [1, 2]);
	const worker = new Worker(url, { queues: { [job.queue]: 1 }, untilEmpty: true, logger: quiet });
	await worker.handle(job, inSubprocess(file)).run();
	assert.match(await column('last_error', first), /status 3 without calling serveHandler/);
	assert.equal(await column('state', second), 'completed');
	await verify();
});

// Creates a handler module that stalls during startup until the test calls go(). It then runs the
// code in `then`, which calls serveHandler() by default.
function slowProgram(t, then = 'jobq.serveHandler((n) => (fs.appendFileSync(ran, `${n}`), n))') {
	const file = program(
		t,
		`const fs = require('fs'), ran = __filename + '.ran';
		fs.writeFileSync(__filename + '.pid', String(process.pid));
		const timer = setInterval(() => {
			if (fs.existsSync(__filename + '.go')) clearInterval(timer), ${then};
		}, 10);`,
	);
	const read = (end) => (fs.existsSync(file + end) ? fs.readFileSync(file + end, 'utf8') : '');
	return { file, read, go: () => fs.writeFileSync(`${file}.go`, '') };
}

test('slow subprocess startup does not count against the job timeout or maxJobs', async (t) => {
	const { file, read, go } = slowProgram(t);
	const settings = "max_attempts => 1, timeout => '3 s'";
	const job = defineJob('apart', { queue: await queue(t, settings) });
	const ids = await job.enqueueMany(db, [1, 2], { groupKey: 'g' });
	const seen = [];
	const aroundJob = [(one, next) => (seen.push(one.payload), next())];
	const limits = { maxJobs: 2, untilEmpty: true };
	const options = { queues: { [job.queue]: 1 }, ...limits, aroundJob, logger: quiet };
	const running = new Worker(url, options).handle(job, inSubprocess(file)).run();
	const starts = new Set([null]);
	const start = () => column('started_at::text', ids[0]);
	await until('the job is claimed again', async () => starts.add(await start()).size > 2);
	go();
	await running;
	for (const id of ids) assert.equal(await column('state', id), 'completed');
	assert.deepEqual([read('.ran'), seen], ['12', [1, 2]]);
	await verify();
});

test('runAll() waits for a slow subprocess instead of releasing a rate-limited job', async (t) => {
	const { file, read, go } = slowProgram(t);
	const settings = "rate_limit => 1, rate_interval => '1 hour', timeout => '100 s'";
	const job = defineJob('apart', { queue: await queue(t, settings) });
	new Worker(url, { queues: { [job.queue]: 1 } }).handle(job, inSubprocess(file));
	await job.enqueue(db, 1);
	const timers = t.mock.method(globalThis, 'setTimeout').mock;
	const running = runAll(url, [job]);
	await until('the subprocess has started', () => read('.pid') !== '');
	// There must be no startup timer, which would release the job after a tenth of its timeout.
	assert.ok(!timers.calls.some((call) => call.arguments[2] === false));
	go();
	await running;
	assert.equal(read('.ran'), '1');
	await verify();
});

test('a subprocess that was slow to start is kept beyond the idle timeout', async (t) => {
	const { file, read, go } = slowProgram(t, 'jobq.serveHandler(() => process.pid)');
	const handler = inSubprocess(file);
	const job = new RunningJob({}, new Lifecycle());
	const timers = t.mock.method(globalThis, 'setTimeout').mock;
	assert.equal(await handler[WITH_PROCESS](0, job.signal), NOT_STARTED);
	await until('the subprocess has started', () => read('.pid') !== '');
	const first = Number(read('.pid'));
	timers.calls.find((call) => call.arguments[1] === 60000).arguments[0]();
	go();
	assert.equal(await handler(undefined, job), first);
});

test('if a subprocess fails to start with no job waiting, the next job reports it', async (t) => {
	const { file, read, go } = slowProgram(t, 'process.exit(3)');
	const handler = inSubprocess(file);
	const job = new RunningJob({}, new Lifecycle());
	const impatient = () => handler[WITH_PROCESS](0, job.signal, (run) => run(undefined, job));
	assert.equal(await impatient(), NOT_STARTED);
	go();
	await until(
		'the subprocess has exited',
		() => read('.pid') !== '' && !isAlive(Number(read('.pid'))),
	);
	await assert.rejects(impatient(), /status 3 without calling serveHandler/);
});

test('a subprocess that dies just before its next job is replaced', async (t) => {
	const handler = inSubprocess(program(t, 'jobq.serveHandler(() => process.pid);'));
	const job = new RunningJob({}, new Lifecycle());
	const first = await handler(undefined, job);
	const second = await handler[WITH_PROCESS](0, job.signal, async (run) => {
		process.kill(first, 'SIGKILL');
		await until('the subprocess has exited', () => !isAlive(first));
		return run(undefined, job);
	});
	assert.ok(isAlive(second));
});

test('a subprocess that is still starting is killed when its worker exits', async (t) => {
	const { file } = slowProgram(t);
	const worker = program(
		t,
		`const handler = jobq.inSubprocess(${JSON.stringify(file)});
		handler[Symbol.for('jobq.withProcess')](0, new AbortController().signal);`,
	);
	// This resolves only after every process that inherited stdout has exited.
	await execFile(process.execPath, [worker], { timeout: 60000 }).child.stdout.toArray();
});

test('a subprocess in a busy loop exits when its worker is killed', async (t) => {
	const name = await queue(t);
	const file = program(
		t,
		`if (!jobq.serveHandler((_, job) => { job.progress(process.pid); for (;;); })) {
			new jobq.Worker(${JSON.stringify(url)}, { queues: { '${name}': 1 } })
				.handle(jobq.defineJob('hog', { queue: '${name}' }), jobq.inSubprocess(__filename))
				.run();
		}`,
	);
	const worker = spawn(process.execPath, [file], { stdio: 'inherit' });
	t.after(() => worker.kill('SIGKILL'));
	const id = await defineJob('hog', { queue: name }).enqueue(db, {});
	await until('the handler is running', () => column('progress', id));
	const child = await column('progress', id);
	assert.ok(isRunning(child));
	worker.kill('SIGKILL');
	await until('the subprocess has exited', () => !isRunning(child));
});

test('an idle subprocess exits cleanly with its worker and kills its own children', async (t) => {
	const file = program(
		t,
		`const handler = () => {
			process.on('exit', () => {
				Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 20);
				require('fs').writeSync(1, 'exit');
			});
			require('child_process').spawn('sleep', ['600'], { stdio: 'inherit' });
		};
		if (!jobq.serveHandler(handler)) {
			const job = jobq.defineJob('once', { queue: 'q' });
			new jobq.Worker('', { queues: {} }).handle(job, jobq.inSubprocess(__filename));
			job.perform({});
		}`,
	);
	// This resolves only after every process that inherited stdout has exited.
	assert.equal((await execFile(process.execPath, [file], { timeout: 60000 })).stdout, 'exit');
});

test('the handler never runs if its job is aborted during subprocess startup', async (t) => {
	const { file, read, go } = slowProgram(t);
	const [job, abort] = [jobIn(file), new AbortController()];
	const performed = job.perform(1, { signal: abort.signal });
	abort.abort('cancelled');
	await assert.rejects(performed, /aborted before its handler started/);
	go();
	await job.perform(2);
	assert.equal(read('.ran'), '2');
});

function jobIn(file) {
	const job = defineJob('apart', { queue: 'any' });
	new Worker(url, { queues: { any: 1 } }).handle(job, inSubprocess(file));
	return job;
}

const performIn = (file) => jobIn(file).perform({});

test('SIGTERM during subprocess startup does not use up an attempt', async (t) => {
	const file = program(t, "process.kill(process.pid, 'SIGTERM'); setInterval(() => {}, 1000);");
	const job = jobIn(file);
	await assert.rejects(job.perform({}), { name: 'Snooze', reason: /SIGTERM during startup/ });
	// The second time in a row, the job fails instead of snoozing.
	await assert.rejects(job.perform({}), /by signal SIGTERM without calling serveHandler/);
});

test('a handler module must call serveHandler() exactly once and not start a worker', async (t) => {
	const twice = 'for (const n of [1, 2]) jobq.serveHandler(() => n);';
	await assert.rejects(performIn(program(t, twice)), /more than once/);
	// The child pauses this process, so that its second "ready" message and its result arrive
	// together.
	const together = program(
		t,
		`jobq.serveHandler(() => {
			jobq.serveHandler(() => 2);
			setImmediate(() => process.kill(process.ppid, 'SIGCONT'));
		});
		process.prependOnceListener('message', () => process.kill(process.ppid, 'SIGSTOP'));`,
	);
	await assert.rejects(performIn(together), /more than once/);
	const worker = 'new jobq.Worker("", { queues: { any: 1 } }).run().catch(({ message }) => {';
	const told = program(t, `${worker} jobq.serveHandler(() => message); });`);
	assert.match(await performIn(told), /cannot start a worker/);

	const timers = t.mock.method(globalThis, 'setTimeout').mock;
	const endless = performIn(program(t, 'setInterval(() => {}, 1000);'));
	timers.calls.find((call) => call.arguments[1] === 30000).arguments[0]();
	await assert.rejects(endless, /ran for 30 s without calling serveHandler/);
});

test('a subprocess inherits loader flags but not debugger flags', async (t) => {
	const file = program(
		t,
		`if (!jobq.serveHandler(() => process.execArgv.join(' '))) {
			const job = jobq.defineJob('apart', { queue: 'any' });
			new jobq.Worker('', { queues: { any: 1 } }).handle(job, jobq.inSubprocess(__filename));
			job.perform({}).then(console.log);
		}`,
	);
	const options = ['--inspect-port', '0', '--require', 'os', '--inspect=0', '--no-warnings'];
	const { stdout } = await execFile(process.execPath, [...options, file], { timeout: 60000 });
	assert.equal(stdout, '--require os --no-warnings\n');
});

test("enqueue middleware runs in the job's context when its process continues as new", async (t) => {
	const tenant = new AsyncLocalStorage();
	const save = ([next], send) => ((next.headers.tenant = tenant.getStore()), send());
	const restore = (me, next) => tenant.run(me.headers.tenant, next);
	const options = { queue: await queue(t), aroundEnqueue: [save], aroundJob: [restore] };
	const job = defineJob('sync', options);
	const code = 'jobq.serveHandler((p, me) => me.round < 2 ? me.continueAsNew(p) : me.headers)';
	new Worker(url, { queues: { [job.queue]: 1 } }).handle(job, inSubprocess(program(t, code)));
	const id = await tenant.run('acme', () => job.enqueue(db, 1));
	await runAll(url, [job]);
	assert.deepEqual(await column('result', id), { tenant: 'acme' });
});
