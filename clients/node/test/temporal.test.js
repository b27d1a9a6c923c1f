// Options accept Temporal's durations and times.
'use strict';

const assert = require('node:assert/strict');
const test = require('node:test');
const jobq = require('..');
const { url, sql, queue, quiet, untilJobs } = require('./support');

const { Duration, PlainDateTime, ZonedDateTime } = Temporal;
const db = { query: sql };

test('runAt accepts an instant or a zoned time, but not a time without a zone', async (t) => {
	const job = jobq.defineJob('send', { queue: await queue(t) });
	const nine = ZonedDateTime.from('2040-01-31T09:00[Europe/Berlin]');
	for (const runAt of [nine, nine.toInstant(), nine.withCalendar('hebrew')]) {
		const stored = await jobq.getJob(db, await job.enqueue(db, {}, { runAt }));
		assert.deepEqual(stored.runAt, new Date('2040-01-31T08:00Z'));
	}
	const runAt = PlainDateTime.from('2040-01-31T09:00');
	await assert.rejects(job.enqueue(db, {}, { runAt }), /must be a Temporal.Instant/);
	await assert.rejects(job.enqueue(db, {}, { delay: nine }), /use runAt/);
	await assert.rejects(job.enqueue(db, {}, Duration.from('PT5M')), /must be an object/);
});

test('a duration keeps its units and its sign', async () => {
	for (const [duration, interval] of [
		['P1Y2M3W4DT5H6M7.000008S', '1 year 2 mons 25 days 05:06:07.000008'],
		['-P1DT1H', '-1 days -01:00:00'],
		['PT0S', '00:00:00'],
	]) {
		const { delay } = new jobq.Snooze(Duration.from(duration));
		assert.deepEqual(await sql('SELECT $1::interval::text', [delay]), [{ text: interval }]);
	}
});

test('options that are in milliseconds accept a duration', async (t) => {
	const minute = Duration.from({ minutes: 1 });
	const job = jobq.defineJob('send', { queue: await queue(t), timeout: minute });
	const id = await job.enqueue(db, {}, { expiresIn: minute });
	const timeout = Duration.from({ milliseconds: 20 });
	await assert.rejects(jobq.waitJob(db, id, { timeout }), /after 20 ms/);
	await assert.rejects(jobq.waitJob(db, id, { timeout: Duration.from('P1M') }), /smaller units/);

	const durations = { stopAfter: minute, stuckAfter: minute, heartbeatInterval: minute };
	const worker = new jobq.Worker(url, {
		queues: { [job.queue]: 1 },
		logger: quiet,
		...durations,
	});
	const running = worker.handleMany(job, { size: 2, wait: timeout }, () => {}).run();
	await untilJobs([id], 'completed');
	await Promise.all([worker.stop(minute), running]);
});
