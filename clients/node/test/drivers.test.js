// Tests transactional enqueueing and transactional handlers with every supported driver and ORM.
'use strict';

const test = require('node:test');
const assert = require('node:assert/strict');
const jobq = require('..');
const drivers = require('./drivers');
const { url, sql, queue, verify, untilJobs, quiet } = require('./support');

const { defineJob, closeBatch, signal, enqueued, Worker } = jobq;

for (const [name, connect] of Object.entries(drivers)) {
	test(name, async (t) => {
		const driver = await connect(url);
		t.after(() => driver.close());
		const mail = defineJob('send_mail', { queue: await queue(t) });

		await t.test('a job is enqueued only if its transaction commits', async () => {
			const kept = await driver.begin((tx) =>
				mail.enqueue(
					tx,
					{ to: 'ada', quote: '"\\\'?$1' },
					{ groupKey: 'a"b', priority: 5, runAt: new Date(0) },
				),
			);
			await assert.rejects(
				driver.begin(async (tx) => {
					await mail.enqueue(tx, { to: 'bob' });
					assert.equal((await enqueued(tx, mail)).length, 2);
					throw new Error('undo');
				}),
				/undo/,
			);
			assert.deepEqual(
				await sql(
					`SELECT job_id::text AS id, payload, group_key, priority
						FROM jobq.jobs WHERE queue = $1`,
					[mail.queue],
				),
				[
					{
						id: kept,
						payload: { to: 'ada', quote: '"\\\'?$1' },
						group_key: 'a"b',
						priority: 5,
					},
				],
			);
			await sql('SELECT jobq.purge_queue($1)', [mail.queue]);
		});

		await t.test("an error message includes the server's hint", async () => {
			const large = defineJob('large', { queue: await queue(t, 'max_payload_bytes => 100') });
			const enqueue = (tx) => large.enqueue(tx, 'x'.repeat(200));
			await assert.rejects(driver.begin(enqueue), { message: /\nHINT: / });
		});

		await t.test(
			'the driver supports enqueueMany(), batches, schedules and signals',
			async () => {
				const ids = await driver.begin((tx) =>
					mail.enqueueMany(tx, [1, 'two', null], {
						groupKeys: ['a,b', null, 'NULL'],
						delay: 60000,
					}),
				);
				assert.deepEqual(
					await sql(
						`SELECT job_id::text AS id, payload, group_key
						FROM jobq.jobs WHERE queue = $1 ORDER BY job_id`,
						[mail.queue],
					),
					[
						{ id: ids[0], payload: 1, group_key: 'a,b' },
						{ id: ids[1], payload: 'two', group_key: null },
						{ id: ids[2], payload: null, group_key: 'NULL' },
					],
				);
				const batch = await driver.begin(async (tx) => {
					const id = await mail.openBatch(tx, 'all done');
					await mail.enqueue(tx, 'member', { batch: id });
					assert.equal(await closeBatch(tx, id), true);
					return id;
				});
				assert.equal(
					(await sql('SELECT state FROM jobq.job($1)', [batch]))[0].state,
					'pending',
				);
				await mail.schedule(
					driver.db,
					'30 2 * * *',
					{ kind: 'digest' },
					{ name: mail.queue, timezone: 'Europe/Berlin' },
				);
				assert.deepEqual(
					await sql(
						'SELECT payload, timezone, job_name FROM jobq.schedules WHERE name = $1',
						[mail.queue],
					),
					[
						{
							payload: { kind: 'digest' },
							timezone: 'Europe/Berlin',
							job_name: 'send_mail',
						},
					],
				);
				assert.equal(await signal(driver.db, ids[0], 'paid', { euro: 30 }), 'kept');
				const repeated = () => signal(driver.db, ids[0], 'paid', 1, { uniqueKey: 'k' });
				assert.deepEqual([await repeated(), await repeated()], ['kept', 'duplicate']);
				assert.equal(await signal(driver.db, '1', 'paid'), 'not_found');
			},
		);

		await t.test('the driver supports the queue and job management functions', async () => {
			const { db } = driver;
			const job = defineJob(`managed by ${name}`, { queue: name });
			assert.equal(await jobq.getQueue(db, name), null);
			await jobq.unblockGroup(db, name, 'g', { head: 'skip' });
			await jobq.pauseGroup(db, name, 'g');
			await jobq.resumeGroup(db, name, 'g');
			await jobq.pauseQueue(db, name, 'why?');
			const queues = await jobq.listQueues(db);
			assert.equal(queues.find((one) => one.name === name).pauseReason, 'why?');
			const [id] = await job.enqueueMany(db, [1, 2]);
			await jobq.alterJob(db, id, { payload: { n: 3 } });
			assert.deepEqual(await jobq.listJobsPage(db, name, { has: { n: 3 } }), {
				jobs: [await jobq.getJob(db, id)],
				cursor: null,
			});
			assert.equal((await jobq.queryJobs(db, { queues: [name] })).total, 2);
			assert.ok((await jobq.explainJob(db, id)).some(({ kind }) => kind === 'queue_paused'));
			assert.equal(await jobq.retryDeadJobs(db, name, { jobIds: [id] }), 0);
			assert.deepEqual(await jobq.deleteJobs(db, ['1', id]), ['not_found', 'ok']);
			assert.equal(await jobq.purgeQueue(db, name), 1);
			await job.schedule(db, '0 0 29 2 *', {}, { jitter: '1 s' });
			assert.equal((await jobq.listSchedules(db, { queue: name }).next()).value.jitter, 1000);
			assert.equal(await jobq.unschedule(db, job.name), true);
			assert.equal(await jobq.dropQueue(db, name), true);
		});

		await t.test("a handler's writes commit or roll back with its job", async () => {
			const book = defineJob('book', { queue: mail.queue });
			await sql("SELECT jobq.purge_queue($1, '{ready,delayed,pending}')", [mail.queue]);
			const worker = new Worker(url, { queues: { [mail.queue]: 1 }, logger: quiet });
			worker.handle(book, { tx: driver.begin }, async (amount, job, tx) => {
				await mail.enqueue(tx, { amount, attempt: job.attempt }, { delay: '1 hour' });
				if (job.attempt === 1) throw new Error('undone');
				return { booked: amount };
			});
			const running = worker.run();
			const id = await book.enqueue(driver.db, 30);
			await untilJobs([id], 'completed');
			worker.stop();
			await running;
			assert.deepEqual(await enqueued(driver.db, mail), [{ amount: 30, attempt: 2 }]);
			assert.deepEqual((await sql('SELECT result FROM jobq.job($1)', [id]))[0].result, {
				booked: 30,
			});
		});
		await verify();
	});
}
