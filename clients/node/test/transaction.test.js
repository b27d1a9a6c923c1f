// Checks that a transactional handler's writes are neither lost nor repeated.
'use strict';

const test = require('node:test');
const assert = require('node:assert/strict');
const { once } = require('events');
const { promisify } = require('util');
const { defineJob, enqueued, Worker } = require('..');
const { queryRows } = require('../dist/db/database');
const drivers = require('./drivers');
const { url, sql, queue, until, untilJobs, quiet } = require('./support');

const db = { query: sql };
const CONFLICT = "DO 'BEGIN RAISE serialization_failure; END'";

// Starts a worker and enqueues one job. The handler's third argument makes a write in the job's
// transaction, which ends() can check for later.
async function start(t, kind, handler, options) {
	const driver = await drivers[kind === 'pool' ? 'pg' : kind](url);
	const job = defineJob('book', { queue: await queue(t) });
	const entry = defineJob('entry', { queue: await queue(t) });
	const worker = new Worker(url, { queues: { [job.queue]: 2 }, logger: quiet });
	worker.handle(job, { tx: kind === 'pool' ? driver.db : driver.begin }, (_, me, tx) =>
		handler(me, tx, (value) => entry.enqueue(tx, value)),
	);
	const running = worker.run();
	t.after(async () => {
		worker.stop();
		await running;
		await driver.close();
	});
	const id = await job.enqueue(db, {}, options);
	const row = async () => (await sql('SELECT * FROM jobq.job($1)', [id]))[0];
	const ends = async (...expected) => {
		await until('the job has finished', async () => /completed|dead/.test((await row()).state));
		const { state, attempt, last_error: error } = await row();
		assert.deepEqual([state, attempt, await enqueued(db, entry)], expected);
		return error;
	};
	return { id, job, worker, driver, ends };
}

// Resolves when a pg client sends a statement that contains the text.
function untilSent(t, client, text) {
	const query = client.query.bind(client);
	return new Promise((resolve) => {
		t.mock.method(client, 'query', (...args) => {
			if (JSON.stringify(args).includes(text)) resolve();
			return query(...args);
		});
	});
}

for (const kind of ['pool', ...Object.keys(drivers)]) {
	test(`${kind}: a step commits or rolls back with the handler's writes`, async (t) => {
		let runs = 0;
		const { ends } = await start(t, kind, async (me, tx, write) => {
			runs++;
			await queryRows(tx, 'SET TRANSACTION ISOLATION LEVEL REPEATABLE READ', []);
			await me.step('write', () => write(runs));
			if (runs === 1) throw new Error('undone');
			if (runs === 2) await queryRows(tx, CONFLICT, []);
			if (me.round === 1) await me.continueAsNew();
		});
		await ends('completed', 1, [3, 4]);
	});

	test(`${kind}: a job is not retried if its handler commits the transaction`, async (t) => {
		const { ends } = await start(t, kind, async (me, tx, write) => {
			await write(1);
			await (kind === 'knex' ? tx.commit() : queryRows(tx, 'COMMIT', []));
			throw new Error('too late');
		});
		assert.match(await ends('dead', 1, [1]), /must not commit or roll back/);
	});
}

test('a Prisma 8 client is not mistaken for a pg pool', async (t) => {
	const driver = await drivers['prisma 8'](url);
	t.after(() => driver.close());
	const worker = new Worker(url, { queues: { any: 1 } });
	const job = defineJob('book', { queue: 'any' });
	assert.throws(() => worker.handle(job, { tx: driver.db }, () => {}), /tx must be a pg pool/);
});

test('if a handler runs COMMIT and then BEGIN, its later writes are rolled back', async (t) => {
	const { ends } = await start(t, 'pool', async (me, tx, write) => {
		await write(1);
		await tx.query('COMMIT; BEGIN');
		await write(2);
	});
	assert.match(await ends('dead', 1, [1]), /must not commit or roll back/);
});

test('a job whose commit fails is retried', async (t) => {
	const { ends } = await start(t, 'pool', async (me, tx, write) => {
		await write(me.attempt);
		if (me.attempt > 1) return;
		await tx.query(`CREATE TEMP TABLE seat (n int UNIQUE INITIALLY DEFERRED);
			INSERT INTO seat VALUES (1), (1)`);
	});
	await ends('completed', 2, [2]);
});

test('a job without a result completes and commits in one round trip', async (t) => {
	let query;
	const { ends } = await start(t, 'pool', (me, tx) => {
		query = t.mock.method(tx, 'query');
	});
	await ends('completed', 1, []);
	assert.equal(query.mock.callCount(), 1);
});

test('a job is marked dead if its handler rolls back the transaction', async (t) => {
	const { ends } = await start(t, 'pool', async (me, tx, write) => {
		await write(1);
		await tx.query('ROLLBACK');
	});
	assert.match(await ends('dead', 1, []), /must not commit or roll back/);
});

// Drizzle and Kysely don't listen for pg client errors, so the process would crash.
for (const kind of [
	'pool',
	'postgres.js',
	'prisma 7',
	'prisma 8',
	'drizzle on postgres.js',
	'knex',
	'typeorm',
]) {
	test(`${kind}: a job is retried if its handler loses the connection`, async (t) => {
		const { ends } = await start(t, kind, async (me, tx, write) => {
			await write(me.attempt);
			if (me.attempt > 1) return;
			await queryRows(tx, 'SELECT pg_terminate_backend(pg_backend_pid())', []);
		});
		await ends('completed', 2, [2]);
	});
}

for (const kind of ['postgres.js', 'drizzle on postgres.js']) {
	test(`${kind}: a handler that outlives its connection can no longer write`, async (t) => {
		let again;
		let late;
		const { driver, ends } = await start(t, kind, async (me, tx, write) => {
			if (me.attempt > 1) {
				await queryRows(driver.db, 'SELECT 1', []); // reopens the broken connection
				again = true;
				await until('the first attempt has tried to write', () => late);
				return write(2);
			}
			const [{ pid }] = await queryRows(tx, 'SELECT pg_backend_pid()::text AS pid', []);
			await sql('SELECT pg_terminate_backend($1)', [pid]);
			await until('the second attempt has started', () => again);
			try {
				return await write(1);
			} finally {
				late = me.signal;
			}
		});
		await ends('completed', 2, [2]);
		assert.equal(late.reason, 'lost');
	});
}

test('job.step() is rejected after its transaction has ended', async (t) => {
	let first;
	const { ends } = await start(t, 'pool', async (me, tx) => {
		if (first) return assert.rejects(first.step('late', () => 1));
		first = me;
		return tx.query(CONFLICT);
	});
	await ends('completed', 1, []);
});

test("a step that finishes during the handler's last flush is still saved", async (t) => {
	let step;
	const { ends } = await start(t, 'pool', async (me, tx, write) => {
		await write(1);
		me.log('unsent');
		step = me.step('late', () => promisify(process.nextTick)().then(() => 'saved'));
		return 'result';
	});
	await ends('completed', 1, [1]);
	assert.equal(await step, 'saved');
});

test("a step that finishes during the job's completion cannot roll it back", async (t) => {
	let step;
	const { ends } = await start(t, 'pool', async (me, tx, write) => {
		await write(1);
		step = me.step('late', () => untilSent(t, tx, 'jobq.complete(')).catch((error) => error);
		return 'result';
	});
	await ends('completed', 1, [1]);
	assert.equal((await step).name, 'LeaseEnded');
});

test('the attempt fails if COMMIT rolls the transaction back', async (t) => {
	const handler = async (me, tx, write) => {
		await write(1);
		try {
			await me.continueAsNew();
		} finally {
			await tx.query('SELECT 1 / 0').catch(() => {});
		}
	};
	const { ends } = await start(t, 'pool', handler, { maxAttempts: 1 });
	assert.match(await ends('dead', 1, []), /was rolled back/);
});

test('progress and timeout writes for a locked job do not block other jobs', async (t) => {
	let finish;
	t.after(() => finish?.());
	const handler = async (me, tx, write) => {
		await me.step('write', () => write(1)).catch(() => {});
		me.progress(1);
		if (!me.signal.aborted) await once(me.signal, 'abort');
		await new Promise((resolve) => {
			finish = resolve;
		});
	};
	const { job, worker, ends } = await start(t, 'pool', handler, {
		timeout: '1 s',
		maxAttempts: 1,
	});
	await until('the job has timed out', () => finish);
	const quick = defineJob('quick', { queue: job.queue });
	worker.handle(quick, () => {});
	await untilJobs([await quick.enqueue(db)], 'completed');
	finish();
	await ends('dead', 1, []);
});

test('a transaction that arrives after its job was released does not run the handler', async (t) => {
	const job = defineJob('late', { queue: await queue(t) });
	const id = await job.enqueue(db, {}, { timeout: '6 s', maxAttempts: 1 });
	const worker = new Worker(url, { queues: { [job.queue]: 1 }, logger: quiet });
	const tx = async (work) => {
		await untilJobs([id], 'ready');
		worker.stop();
		return work(db);
	};
	const handler = t.mock.fn();
	await worker.handle(job, { tx }, handler).run();
	assert.equal(handler.mock.callCount(), 0);
});

test("returning a bigint does not roll back the handler's writes", async (t) => {
	const { ends } = await start(t, 'pool', (me, tx, write) => write(1).then(BigInt));
	await ends('completed', 1, [1]);
});

test("an unserializable result does not roll back the handler's writes", async (t) => {
	const cycle = {};
	cycle.self = cycle;
	const { ends } = await start(t, 'pool', (me, tx, write) => write(1).then(() => cycle));
	await ends('completed', 1, [1]);
});
