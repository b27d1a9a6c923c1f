// Tests that the errors with which jobq unwinds a handler neither crash nor freeze the worker.
'use strict';

const test = require('node:test');
const assert = require('node:assert/strict');
const execFile = require('util').promisify(require('child_process').execFile);
const { setImmediate: nextTurn } = require('timers/promises');
const { defineJob, Discard, StepFailed, Worker, runAll } = require('..');
const { url, sql, queue } = require('./support');

// Runs one job with this handler in a new process, whose worker exits once its slot is free.
async function runAlone(t, handler, { prelude = '', state = 'suspended' } = {}) {
	const name = await queue(t, "backoff_base => '9 hours'");
	const [{ id }] = await sql("SELECT jobq.enqueue($1, name => 'flow') AS id", [name]);
	const program = `
		const jobq = require(${JSON.stringify(require.resolve('..'))});
		const { setTimeout: sleep } = require('timers/promises');
		${prelude}
		new jobq.Worker('${url}', { queues: { '${name}': 1 }, maxJobs: 1 })
			.handle(jobq.defineJob('flow', { queue: '${name}' }), async (_, job) => { ${handler} })
			.run();`;
	await execFile(process.execPath, ['-e', program], { timeout: 60000 });
	assert.deepEqual(await sql('SELECT state FROM jobq.job($1)', [id]), [{ state }]);
}

// Unlike a sleep, this is sure to outlast the rejection.
const UNTIL_REJECTED = 'while (job.outcome === null) await sleep(5); await sleep(5);';

test('a wait can be awaited late, even if unhandled rejections end the process', (t) =>
	runAlone(t, `const paid = job.suspend('paid'); ${UNTIL_REJECTED} await paid;`, {
		prelude: "process.on('unhandledRejection', () => process.exit(1));",
	}));

test('a function around a wait can be awaited late', (t) =>
	runAlone(t, `const paid = (async () => job.suspend('paid'))(); ${UNTIL_REJECTED} await paid;`));

test('a failed step can be awaited late', (t) =>
	runAlone(t, `const a = job.step('a', () => a.b.c); await sleep(50); await a;`, {
		state: 'delayed',
	}));

test("the application's own unhandled rejection still ends the process", (t) => {
	const handler = `await job.suspend('paid').catch(() => {});
		Promise.reject(new Error('forgotten')); await sleep(50);`;
	return assert.rejects(runAlone(t, handler), { code: 1, stderr: /Error: forgotten/ });
});

for (const [kind, state, loop] of [
	['a suspension', 'suspended', "for (;;) await job.suspend('nap').catch(() => {});"],
	['a mistake', 'dead', "for (;;) await job.step('same', () => 1).catch(() => {});"],
	[
		'refusals inside a step',
		'delayed',
		`await job.step('outer', async () => {
			for (let i = 0; ; i++) await job.step('s' + i, () => i.b.c).catch(() => {});
		});`,
	],
]) {
	test(`an endless loop that swallows ${kind} frees its slot`, (t) =>
		runAlone(t, loop, { state }));
}

test('a step with nested steps is not run again by a retry loop', async (t) => {
	const job = defineJob('nested', { queue: await queue(t) });
	const calls = [];
	new Worker(url, { queues: { [job.queue]: 1 } }).handle(job, (isFinal, me) => {
		const outer = () =>
			me.step('outer', async () => {
				await me.step('inner', () => calls.push('inner'));
				if (isFinal) throw new Discard('no');
				if (me.attempt === 1) throw new Error('busy');
			});
		return outer()
			.catch(outer)
			.catch((error) => (error instanceof StepFailed ? error.step : 'swallowed'));
	});
	assert.equal(await job.perform(true), 'outer');
	const id = await job.enqueue({ query: sql }, false);
	await assert.rejects(runAll(url, [job]), /busy/);
	const rows = await sql('SELECT state, attempt, result FROM jobq.job($1)', [id]);
	assert.deepEqual(rows, [{ state: 'completed', attempt: 2, result: null }]);
	assert.deepEqual(calls, ['inner', 'inner']);
});

test('StepFailed hides its cause, and is recognized by another copy of the library', async () => {
	const file = require.resolve('../dist/job/outcomes');
	delete require.cache[file];
	const copy = require(file);
	const job = defineJob('copied', { queue: 'unused' });
	const original = new RangeError('declined');
	new Worker(url, { queues: {} }).handle(job, async (_, me) => {
		const charge = me.step('charge', () => Promise.reject(original));
		await nextTurn();
		const error = await charge.catch((thrown) => thrown);
		assert.ok(error instanceof copy.StepFailed && error instanceof copy.Discard);
		assert.ok(!(new Discard('other') instanceof copy.StepFailed));
		assert.deepEqual(
			[error.step, error.message, error.cause],
			['charge', 'declined', undefined],
		);
		throw error;
	});
	await assert.rejects(job.perform(null), (error) => error === original);
});
