// Tests for subscribe().
'use strict';

const test = require('node:test');
const assert = require('node:assert/strict');
const { defineJob, subscribe } = require('..');
const { sql, queue } = require('./support');

const db = { query: sql };

test('subscribe() delivers only new events, with all fields populated', async (t) => {
	const name = await queue(t, "events => '{all}'");
	const job = defineJob('mail', { queue: name });
	await job.enqueue(db, {}, { delay: '1 day' });
	const events = await subscribe(db, name, { events: ['waiting', 'retrying'] });
	const id = await job.enqueue(db, {}, { maxAttempts: 2 });
	await sql("SELECT jobq.fail(job_id, token, 'full', '90 s') FROM jobq.dequeue($1)", [name]);
	assert.equal((await events.next()).value.jobId, id);
	const { position, at, delay, ...rest } = (await events.next()).value;
	assert.ok(position > 0 && at instanceof Date && delay > 80000 && delay <= 90000);
	assert.deepEqual(rest, {
		...{ queue: name, event: 'retrying', jobId: id, name: 'mail', attempt: 1, maxAttempts: 2 },
		...{ groupKey: null, error: 'full', count: null, duration: null, result: null },
	});
});

test('a subscriber gets a "lost" event if it falls behind before its first read', async (t) => {
	const name = await queue(t, "events => '{waiting,dead}'");
	const events = await subscribe(db, name, { events: ['dead'] });
	await defineJob('mail', { queue: name }).enqueueMany(db, new Array(5000).fill(0));
	assert.equal((await events.next()).value.event, 'lost');
});

test('dropping a queue fails its subscription without affecting other queues', async (t) => {
	const name = await queue(t, "events => '{all}'");
	await sql("SELECT jobq.create_queue('dropped', events => '{all}')");
	const subscriptions = await Promise.all([name, name, 'dropped'].map((q) => subscribe(db, q)));
	await sql("SELECT jobq.drop_queue('dropped'), jobq.enqueue($1, '1')", [name]);
	// The last two subscriptions are polled by the same query.
	const [, kept, dropped] = await Promise.allSettled(subscriptions.map((one) => one.next()));
	assert.equal(kept.value.value.event, 'waiting');
	assert.equal(dropped.reason.code, '42704');
});

test('an invalid subscription fails with a hint and does not affect others', async (t) => {
	const name = await queue(t, "events => '{dead}'");
	const [, missing, unreported, misspelt, right] = await Promise.allSettled([
		subscribe(db, name), // polled alone, so that the remaining calls share one query
		subscribe(db, 'missing'),
		subscribe(db, name, { events: ['completed'] }),
		subscribe(db, name, { events: ['death'] }),
		subscribe(db, name, { signal: globalThis.AbortSignal.abort() }),
	]);
	assert.match(missing.reason.message, /createQueue\(db, 'missing', { events: \['all'\]/);
	const hint = /createQueue\(db, 'queue .*', { events: \['dead', 'completed'\]/;
	assert.match(unreported.reason.message, hint);
	assert.match(misspelt.reason.message, /event names \(waiting, active/);
	assert.equal((await right.value.next()).done, true);
});
