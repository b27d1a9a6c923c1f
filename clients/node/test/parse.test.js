// A definition's parse function is tried before a payload is stored.
'use strict';

const test = require('node:test');
const assert = require('node:assert/strict');
const jobq = require('..');
const { handler } = require('./next-round');
const { url, sql, queue } = require('./support');

const db = { query: sql };
const at = new Date(0);
const withDate = (payload) => ({ ...payload, at: new Date(payload.at ?? 0) });

class Reminder {
	constructor(fields) {
		Object.assign(this, fields);
	}
}

function handled(options, run) {
	const job = jobq.defineJob('job', options);
	new jobq.Worker(url, { queues: {} }).handle(job, run);
	return job;
}

const REFUSED = [
	['throws', {}, ({ user }) => user.id, /rejects the payload's JSON form: Cannot read/],
	['returns a promise', {}, () => Promise.reject(new Error('no')), /returned a promise/],
	['leaves a Date a string', { at }, (json) => json, /payload\.at has type Date, .* JSON form/],
	[
		'misses a Date in an instance',
		new Reminder({ at }),
		(json) => new Reminder(json),
		/\.at has/,
	],
];

for (const [kind, payload, parse, message] of REFUSED) {
	test(`a payload is refused before middleware if parse ${kind}`, async () => {
		const unused = { query: () => assert.fail('the call reached the database') };
		const aroundEnqueue = [() => assert.fail('the call reached the middleware')];
		const job = handled({ queue: 'q', parse, aroundEnqueue }, () => {});
		const parent = handled({ queue: 'q' }, (_, me) => me.run('child', job, payload));
		await assert.rejects(job.enqueue(unused, payload), message);
		await assert.rejects(job.enqueueMany(unused, [payload]), message);
		await assert.rejects(job.openBatch(unused, payload), message);
		await assert.rejects(job.schedule(unused, '@daily', payload, { name: 'a' }), message);
		await assert.rejects(job.perform(payload), message);
		await assert.rejects(parent.perform({}), message);
	});
}

test('the original payload is stored, although parse converts or removes keys', async (t) => {
	const job = jobq.defineJob('job', { queue: await queue(t), parse: ({ n }) => ({ n: +n }) });
	await job.enqueue(db, { n: '1', at });
	assert.deepEqual(await jobq.enqueued(db, job), [{ n: '1', at: at.toJSON() }]);
});

test('a handler never receives a promise from parse', async (t) => {
	const options = { queue: await queue(t), parse: (json) => Promise.resolve(json) };
	const job = handled(options, () => assert.fail('the handler started'));
	await sql("SELECT jobq.enqueue($1, '{}', 'job')", [job.queue]);
	await assert.rejects(jobq.runAll(url, [job]), /returned a promise/);
});

const ROUNDS = [
	['restores a Date', { n: 1 }, withDate, { n: 1, at: at.toJSON() }],
	['is not needed', { keep: true }, withDate, { keep: true }],
	[
		'returns a Set',
		{ n: 1 },
		({ n }) => (n ? { tags: [] } : { tags: new Set() }),
		{ tags: [], at: at.toJSON() },
	],
	['leaves a Date a string', {}, (json) => json, /payload\.at has type Date/],
	['multiplies', { cents: 1 }, ({ cents }) => ({ cents: cents * 100 }), /changes its own result/],
];

for (const where of ['a worker', 'a child process']) {
	const run = where === 'a worker' ? handler : jobq.inSubprocess(require.resolve('./next-round'));
	for (const [kind, payload, parse, expected] of ROUNDS) {
		test(`continueAsNew() in ${where}, if parse ${kind}`, async (t) => {
			const job = handled({ queue: await queue(t), parse, maxAttempts: 1 }, run);
			const id = await job.enqueue(db, payload);
			if (expected instanceof RegExp) {
				await assert.rejects(jobq.runAll(url, [job]), expected);
				await assert.rejects(job.perform(payload), expected);
			} else {
				await jobq.runAll(url, [job]);
				assert.deepEqual((await jobq.getJob(db, id)).result, expected);
				assert.deepEqual(await job.perform(payload), expected);
			}
		});
	}
}
