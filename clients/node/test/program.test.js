// Runs a worker as a standalone program, which must survive lost connections and exit on a signal.
'use strict';

const test = require('node:test');
const assert = require('node:assert/strict');
const { spawn } = require('child_process');
const { once } = require('events');
const { url, sql, queue, untilJobs } = require('./support');

const source = `
	const { defineJob, Worker } = require('..');
	const [url, queue] = process.argv.slice(1);
	const worker = new Worker(url, { queues: { [queue]: 1 } });
	worker.handle(defineJob('work', { queue }), () => {}).runUntilSignal();`;

for (const signal of ['SIGINT', 'SIGTERM']) {
	test(`a worker program reconnects, and exits cleanly on ${signal}`, async (t) => {
		const name = await queue(t);
		const program = spawn(process.execPath, ['-e', source, url, name], {
			cwd: __dirname,
			env: { ...process.env, PGAPPNAME: name },
			stdio: 'ignore',
		});
		t.after(() => program.kill('SIGKILL'));
		const exited = once(program, 'exit');
		const runJob = async () => {
			const [{ id }] = await sql("SELECT jobq.enqueue($1, name => 'work') AS id", [name]);
			await untilJobs([id], 'completed');
		};

		await runJob();
		const terminated = await sql(
			`SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity
			WHERE application_name = $1`,
			[name],
		);
		assert.notEqual(terminated.length, 0);
		await runJob();
		program.kill(signal);
		assert.deepEqual(await exited, [0, null]);
	});
}
