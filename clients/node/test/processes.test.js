// Handlers in child processes.
'use strict';

const test = require('node:test');
const assert = require('node:assert/strict');
const fs = require('fs');
const os = require('os');
const path = require('path');
const { defineJob, Worker, inProcess, signal } = require('..');
const { url, sql, queue, until, untilJobs, verify, quiet } = require('./support');

const db = { query: sql };
const column = async (name, id) =>
	(await sql(`SELECT ${name} AS value FROM jobq.job($1)`, [id]))[0].value;

function isAlive(pid) {
	try {
		return process.kill(pid, 0);
	} catch {
		return false;
	}
}

test('a handler in a process has all of its job, and harms no other', async (t) => {
	const job = defineJob('apart', { queue: await queue(t, 'max_attempts => 1') });
	const worker = new Worker(url, { queues: { [job.queue]: 2 }, logger: quiet });
	const running = worker.handle(job, inProcess(require.resolve('./in-process'))).run();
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
	assert.match(await column('last_error', crash), /has ended by signal SIGKILL/);
	assert.match(await column('last_error', discard), /^no stock\n.*in-process\.js.*sold out/s);

	const endless = await job.enqueueMany(db, ['spin', 'polite']);
	const pids = () => Promise.all(endless.map((id) => column('progress', id)));
	await until('both run', async () => (await pids()).every(Boolean));
	const processes = await pids();
	worker.stop();
	worker.stop();
	await running;
	await untilJobs(endless, 'ready');
	assert.deepEqual(processes.map(isAlive), [false, true]);
	await verify();
});

test('a payload that would lose its class on the way to the process is refused', async () => {
	const parse = (to) => ({ at: new Date(), to: [new (class Address {})(), to] });
	const job = defineJob('apart', { queue: 'any', parse });
	const worker = new Worker(url, { queues: { any: 1 }, logger: quiet });
	worker.handle(job, inProcess(require.resolve('./in-process')));
	await assert.rejects(job.perform('ada'), /an instance of Address cannot go/);
});

test('an import that fails once fails only one job', async (t) => {
	const dir = fs.mkdtempSync(path.join(os.tmpdir(), 'jobq-import-'));
	t.after(() => fs.rmSync(dir, { recursive: true }));
	const file = path.join(dir, 'handler.js');
	fs.writeFileSync(
		file,
		`require('fs').writeFileSync(__filename, 'module.exports = () => {};');
		throw new Error('out of memory');`,
	);
	const job = defineJob('apart', { queue: await queue(t, 'max_attempts => 1') });
	const [first, second] = await job.enqueueMany(db, [1, 2]);
	const worker = new Worker(url, { queues: { [job.queue]: 1 }, untilEmpty: true, logger: quiet });
	await worker.handle(job, inProcess(file)).run();
	assert.match(await column('last_error', first), /out of memory/);
	assert.equal(await column('state', second), 'completed');
	await verify();
});
