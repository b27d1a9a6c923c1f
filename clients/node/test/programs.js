// Interprets the random workflows of clients/conformance/programs.py with ordinary JavaScript. The
// README in that directory describes the nodes.
'use strict';

const assert = require('assert/strict');
const fs = require('fs');
const path = require('path');
const { setTimeout: sleep } = require('timers/promises');
const jobq = require('..');

const child = jobq.defineJob('do', { queue: 'q' });

const tell = (line) => process.stdout.write(`${JSON.stringify(line)}\n`);
const marker = (name) => path.join(process.env.JOBQ_SCRATCH, name);

// Every step, checkpoint and child job stores these beside its value, and must get them back.
const TYPED = [
	new Date(0),
	Buffer.from('ab'),
	new Uint8Array([255]),
	5n,
	new URL('https://example.org/?a=1'),
	Temporal.Instant.fromEpochMilliseconds(1),
	{ jobq_type: 'Buffer', value: 'mine' },
];
const pack = (value) => [value, TYPED];

function unpack([value, typed]) {
	assert.deepEqual(typed, TYPED);
	assert.equal(String(typed), String(TYPED)); // deepEqual() can't see inside a Temporal value
	return value;
}

// Returns true only the first time, across all processes.
function once(name) {
	if (fs.existsSync(marker(name))) return false;
	fs.writeFileSync(marker(name), '');
	return true;
}

function recordAbort(job) {
	if (process.env.JOBQ_SCRATCH) once(`aborted-${job.id}`);
}

async function holdUntilAborted({ job, run }) {
	tell({ event: 'holding', job: job.id });
	while (!fs.existsSync(marker(`aborted-${job.id}`))) await sleep(5);
	await sleep(20); // for steps that were just about to start
	run.isAborted = true;
}

async function step({ job, run }, name, work, maxAttempts) {
	const start = async () => {
		tell({ event: 'step', job: job.id, name, late: run.isAborted });
		return pack(await work());
	};
	const value = unpack(await job.step(name, start, { maxAttempts }));
	tell({ event: 'stepped', job: job.id, name });
	return value;
}

// Throws the first `count` times that it is called with this name.
function failAtFirst(name, count, ErrorClass) {
	for (let n = 0; n < count; n++)
		if (once(`failed-${name}-${n}`)) throw new ErrorClass(`injected failure in ${name}`);
}

async function retry(tries, work) {
	return tries > 1 ? work().catch(() => retry(tries - 1, work)) : work();
}

async function waitForChildren({ job }, name, call) {
	const value = await call;
	tell({ event: 'stepped', job: job.id, name });
	return value;
}

// Each node receives the previous node's value, and returns its own.
const nodes = {
	effect(context, value, label, options) {
		const { ms, abortable, fail = 0, discard, lost, tries = 1, hold, limit } = options;
		const { job, tx } = context;
		const name = label + context.suffix;
		const record = () =>
			tx
				? tx.query('INSERT INTO effect VALUES ($1, $2)', [name, JSON.stringify(value)])
				: tell({ event: 'effect', name, value, key: job.idempotencyKey });
		const work = async () => {
			if (ms) await sleep(ms, undefined, { signal: abortable ? job.signal : undefined });
			if (lost) await record();
			failAtFirst(name, fail, discard ? jobq.Discard : Error);
			if (hold && once(`held-${label}`)) await holdUntilAborted(context);
			if (!lost) await record();
			return { name, id: 1 };
		};
		return retry(tries, () => step(context, name, work, limit));
	},
	step: (context, value, label, body) =>
		step(context, label + context.suffix, () => sequence(context, value, body)),
	parallel: (context, value, branches) =>
		Promise.all(branches.map((branch) => sequence(context, value, branch))),
	async try(context, value, body, onError, cleanup) {
		try {
			return await sequence(context, value, body);
		} catch (error) {
			await sequence(context, value, onError);
			throw error;
		} finally {
			await sequence(context, value, cleanup);
		}
	},
	ignore: (context, value, body) => sequence(context, value, body).catch(() => null),
	async rescue(context, value, body, fallback) {
		try {
			return await sequence(context, value, body);
		} catch (error) {
			if (error instanceof jobq.ChildFailed) return sequence(context, [], fallback);
			if (!(error instanceof jobq.StepFailed)) throw error;
			return sequence(context, [error.step, error.message, error.interrupted], fallback);
		}
	},
	async each(context, _, label, keys, body) {
		const load = () => Object.fromEntries(keys.map((key) => [key, 1]));
		const loaded = await step(context, label + context.suffix, load);
		for (const [i, key] of Object.keys(loaded).entries())
			await sequence({ ...context, suffix: `${context.suffix}.${i}` }, key, body);
		return loaded;
	},
	wait: ({ job }, _, name, ms) => job.suspend(name, { timeout: ms }),
	children(context, _, label, bodies) {
		const { job, suffix } = context;
		const payloads = bodies.map((body) => [{ program: [body, suffix, true] }]);
		const name = label + suffix;
		const call = job.runMany(name, child, payloads);
		return waitForChildren(context, name, call).then((results) => results.map(unpack));
	},
	async start(context, value, label, childBody, body) {
		const { job, suffix } = context;
		const payload = [{ program: [childBody, suffix, true] }];
		const started = await job.start(label + suffix, child, payload);
		const meanwhile = await sequence(context, value, body);
		return [
			unpack(await waitForChildren(context, label + suffix, started.result())),
			meanwhile,
		];
	},
	continue: ({ job, suffix, isChild }, _, body) =>
		job.continueAsNew([{ program: [body, suffix, isChild] }]),
	async pages(context, value, label, count) {
		const { job } = context;
		const read = () => job.checkpoint && unpack(job.checkpoint);
		for (let page = (read()?.page ?? 0) + 1; page <= count; page++) {
			await nodes.effect(context, value, `${label}.${page}`, {});
			await job.saveCheckpoint(pack({ page, at: label }));
		}
		return read();
	},
};

async function sequence(context, first, body) {
	let value = first;
	for (const [kind, ...args] of body) value = await nodes[kind](context, value, ...args);
	return value;
}

async function runProgram(body, suffix, job, tx, isChild = false) {
	const context = { job, tx, suffix, isChild, run: { isAborted: false } };
	const value = await sequence(context, null, body);
	return isChild ? pack(value) : value;
}

module.exports = { child, recordAbort, runProgram };
