// Payloads arrive unchanged or are rejected. Also covers JavaScript-only middleware features.
'use strict';

const test = require('node:test');
const assert = require('node:assert/strict');
const { setImmediate: nextTurn } = require('timers/promises');
const { inspect, isDeepStrictEqual } = require('util');
const jobq = require('..');
const { url, sql, queue, verify, quiet } = require('./support');

const db = { query: sql };

function work(job, handler) {
	const options = { queues: { [job.queue]: 1 }, untilEmpty: true, logger: quiet };
	return new jobq.Worker(url, options).handle(job, handler).run();
}

test('large numbers in payloads and results keep their value and type', async (t) => {
	const job = jobq.defineJob('echo', { queue: await queue(t) });
	const sent = [9007199254740993n, -(2n ** 70n), 6.02e23, 2 ** 53, 1 / 3, ' 9007199254740993'];
	const id = await job.enqueue(db, sent);
	await sql("SELECT jobq.enqueue($1, '9007199254740993', 'echo')", [job.queue]);
	const got = [];
	await work(job, (payload) => got.push(payload) && payload);
	assert.deepEqual(got, [sent, 9007199254740993n]);
	assert.deepEqual((await jobq.getJob(db, id)).result, sent);
	await verify();
});

test('a large integer from JSON.rawJSON() keeps its digits', async (t) => {
	const job = jobq.defineJob('echo', { queue: await queue(t) });
	const id = await job.enqueue(db, {});
	await work(job, () => [JSON.rawJSON('12345678901234567891'), 2 ** 70]);
	assert.deepEqual((await jobq.getJob(db, id)).result, [12345678901234567891n, 2 ** 70]);
});

test('large and small payloads arrive unchanged in one claim', async (t) => {
	const job = jobq.defineJob('echo', { queue: await queue(t) });
	const long = '",\t[\n'.repeat(2000);
	const sent = [long, 1, { long, id: 2n ** 70n }, null, [long]];
	await job.enqueueMany(db, sent);
	await job.enqueue(db, 'small', { headers: { long: long.slice(0, 2000) } });
	const got = [];
	const options = { queues: { [job.queue]: 10 }, untilEmpty: true, logger: quiet };
	await new jobq.Worker(url, options).handle(job, (payload) => void got.push(payload)).run();
	assert.deepEqual(got, [...sent, 'small']);
});

test('a bigint round-trips alongside a string with millions of escapes', () => {
	const json = require('../dist/db/json');
	const sent = [`${'\n'.repeat(5e6)}" 9007199254740993\\`, 9007199254740993n];
	assert.ok(isDeepStrictEqual(json.parse(json.stringify(sent)), sent));
});

test('a non-JSON payload is rejected unless parse restores it', async (t) => {
	const job = jobq.defineJob('any', { queue: await queue(t) });
	const parsed = jobq.defineJob('any', { queue: job.queue, parse: (payload) => payload });
	const refused = { name: 'TypeError', message: /^payload\.a\[0\] is not JSON-serializable/ };
	for (const value of [NaN, undefined, new Map([[1, 2]]), new Set(), () => {}, new Error('no')]) {
		await assert.rejects(job.enqueue(db, { a: [value] }), refused);
		await assert.rejects(parsed.enqueueMany(db, [{ a: [value] }]), refused);
	}
	for (const value of [new Date(), 5n, Buffer.from('x'), new Uint8Array(1), new URL('a:b')]) {
		await assert.rejects(job.enqueue(db, { a: [value] }), refused);
		await assert.rejects(parsed.enqueue(db, { a: [value] }), /payload\.a\[0\] has type/);
		const restoring = jobq.defineJob('any', {
			queue: job.queue,
			parse: () => ({ a: [value] }),
		});
		await restoring.enqueue(db, { a: [value], missing: undefined });
	}
	const mail = new (class Mail {
		to = 'ada';
	})();
	await assert.rejects(job.enqueue(db, { a: [mail] }), refused);
	await parsed.enqueue(db, { a: [mail] });
	assert.equal((await jobq.enqueued(db, job)).length, 6);
});

test('enqueueMany() requires one headers object per payload, even with middleware', async (t) => {
	const aroundEnqueue = [(jobs, next) => next()];
	const job = jobq.defineJob('any', { queue: await queue(t), aroundEnqueue });
	for (const headers of [{ tenant: 7 }, [{ tenant: 7 }]]) {
		await assert.rejects(job.enqueueMany(db, [1, 2], { headers }), /one element for each/);
	}
	assert.deepEqual(await jobq.enqueued(db, job), []);
});

test('enqueue middleware can change some payloads and ignore others', async (t) => {
	const change = (jobs, next) => {
		jobs[0].payload.n += 10;
		jobs[1].payload = 'sealed';
		delete jobs[2].payload;
		jobs[2].payload = 'redefined';
		assert.deepEqual({ ...jobs[3] }.payload, { n: 3 });
		assert.match(inspect(jobs[3]), /payload: { n: 3 }/);
		return next();
	};
	const job = jobq.defineJob('any', { queue: await queue(t), aroundEnqueue: [change] });
	const payloads = [0, 1, 2, 3, 4].map((n) => ({ n }));
	await job.enqueueMany(db, payloads);
	const stored = [{ n: 10 }, 'sealed', 'redefined', { n: 3 }, { n: 4 }];
	assert.deepEqual(await jobq.enqueued(db, job), stored);
	assert.deepEqual(payloads[0], { n: 0 });
});

test('a payload is checked again after middleware changes it', async (t) => {
	const aroundEnqueue = [(jobs, next) => jobs[0].payload.push(NaN) && next()];
	const job = jobq.defineJob('any', { queue: await queue(t), aroundEnqueue });
	await assert.rejects(job.enqueue(db, []), /payload\[0\] is not JSON-serializable/);
});

test('nothing is enqueued if middleware replaces a job or calls next() too late', async () => {
	const unused = { query: () => assert.fail('the call reached the database') };
	const enqueue = (middleware) =>
		jobq.defineJob('any', { queue: 'any', aroundEnqueue: [middleware] }).enqueue(unused, 1);
	const replace = (jobs, next) => {
		jobs[0] = { ...jobs[0], payload: 'sealed' };
		return next();
	};
	await assert.rejects(enqueue(replace), /must not add, remove or replace jobs/);
	let late;
	const postpone = (jobs, next) => void (late = next);
	await assert.rejects(enqueue(postpone), /without calling next/);
	await late();
});

test('middleware cannot complete a job by skipping next() or not awaiting it', async (t) => {
	const aroundJob = [({ payload }, next) => void (payload === 'hurry' && next())];
	const job = jobq.defineJob('any', { queue: await queue(t), maxAttempts: 1, aroundJob });
	const ids = await job.enqueueMany(db, ['skip', 'hurry']);
	await work(job, async () => {
		await nextTurn();
		throw new Error('too late');
	});
	assert.match((await jobq.getJob(db, ids[0])).lastError, /without calling next/);
	assert.match((await jobq.getJob(db, ids[1])).lastError, /too late/);
	await verify();
});

test('promises nested in handler and step results are awaited', async (t) => {
	const job = jobq.defineJob('any', { queue: await queue(t) });
	const id = await job.enqueue(db, [1, 2]);
	const later = (items) => items.map((item) => nextTurn(item));
	await work(job, (items, run) => ({ a: [later(items)], b: run.step('b', () => later(items)) }));
	assert.deepEqual((await jobq.getJob(db, id)).result, { a: [[1, 2]], b: [1, 2] });
	await verify();
});

test('a job runs the handler registered for its own worker and queue', async (t) => {
	const job = jobq.defineJob('any', { queue: await queue(t) });
	const id = await job.enqueue(db, {});
	const options = { queues: { [job.queue]: 1 }, untilEmpty: true, logger: quiet };
	const worker = new jobq.Worker(url, options).handle(job, () => 'own');
	new jobq.Worker(url, options).handle(job, () => 'other');
	const namesake = jobq.defineJob('any', { queue: 'other' });
	worker.handle(namesake, () => 'namesake');
	assert.throws(() => worker.handle(job, () => 'second'), /rename one of the jobs/);
	await worker.run();
	assert.equal((await jobq.getJob(db, id)).result, 'own');
	await verify();
});

test('a NUL or lone surrogate causes a client-side error that names the field', async () => {
	const unused = { query: () => assert.fail('the call reached the database') };
	const job = jobq.defineJob('any', { queue: 'any' });
	for (const text of ['a\0', '\\\0', '😀'[0], '😀'[1]]) {
		const bad = { users: ['😀', '\\u0000', text] };
		const inPayload = /payload\.users\[2\] contains/;
		await assert.rejects(job.enqueue(unused, bad), inPayload);
		await assert.rejects(job.schedule(unused, '@daily', bad), inPayload);
		await assert.rejects(jobq.signal(unused, '1', 'paid', bad), inPayload);
		await assert.rejects(jobq.alterJob(unused, '1', { payload: bad }), inPayload);
		await assert.rejects(job.enqueueMany(unused, [1, bad]), /payloads\[1\]\.users\[2\]/);
		await assert.rejects(job.enqueue(unused, 1, { headers: bad }), /headers\.users\[2\]/);
		await assert.rejects(job.enqueue(unused, [{ [text]: 1 }]), /the key .* in payload\[0\]/);
	}
});
