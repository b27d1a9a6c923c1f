// Tests for subscribe(), and for how it and follow() handle an outage.
'use strict';

const test = require('node:test');
const assert = require('node:assert/strict');
const { defineJob, follow, subscribe } = require('..');
const drivers = require('./drivers');
const { url, sql, queue } = require('./support');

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
		...{ groupKey: null, error: 'full', count: null, duration: null },
		...{ result: null, resultDropped: null },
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
		subscribe(db, name, { signal: AbortSignal.abort() }),
	]);
	assert.match(missing.reason.message, /createQueue\(db, 'missing', { events: \['all'\]/);
	const hint = /createQueue\(db, 'queue .*', { events: \['dead', 'completed'\]/;
	assert.match(unreported.reason.message, hint);
	assert.match(misspelt.reason.message, /event names \(waiting, active/);
	assert.equal((await right.value.next()).done, true);
});

// Returns a pool that fails its next `failures` queries. An hour passes with each failure.
function unreliablePool(t) {
	const now = performance.now.bind(performance);
	let skipped = 0;
	t.mock.method(performance, 'now', () => now() + skipped);
	return {
		failures: 0,
		query(text, values) {
			if (this.failures-- <= 0) return sql(text, values);
			skipped += 3600_000;
			throw new Error('connection refused');
		},
	};
}

test('only established streams wait out an outage, until they are aborted', async (t) => {
	const name = await queue(t, "events => '{cancelled}'");
	const id = await defineJob('mail', { queue: name }).enqueue(db, {});
	await sql("SELECT jobq.log(job_id, token, '[1]') FROM jobq.dequeue($1)", [name]);
	const pool = unreliablePool(t);
	const stop = new AbortController();
	const events = await subscribe(pool, name, { signal: stop.signal });
	const lines = follow(pool, id, { signal: stop.signal });
	assert.equal((await lines.next()).value.line, 1);

	pool.failures = Infinity;
	const [event, line] = [events.next(), lines.next()];
	await assert.rejects(subscribe(pool, name), /refused/);
	await assert.rejects(follow(pool, id).next(), /refused/);
	await sql('SELECT jobq.cancel(jobq.enqueue($1))', [name]);
	pool.failures = 0;
	assert.equal((await event).value.event, 'cancelled');

	pool.failures = Infinity;
	const last = events.next();
	stop.abort();
	assert.deepEqual([(await last).done, (await line).done], [true, true]);
});

// Prisma 7 is left out, because it reconnects after $disconnect().
for (const name of Object.keys(drivers).filter((one) => one !== 'prisma 7')) {
	test(`${name}: closing the pool fails its subscriptions`, async (t) => {
		const driver = await drivers[name](url);
		const watched = await queue(t, "events => '{all}'");
		const events = await subscribe(driver.db, watched, { signal: AbortSignal.timeout(60000) });
		const id = await defineJob('mail', { queue: watched }).enqueue(db, {});
		assert.equal((await events.next()).value.jobId, id);
		await driver.close();
		await assert.rejects(events.next());
	});
}
