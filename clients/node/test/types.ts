// Type tests for the generated declarations. This file is compiled, but never run.
import { Client, Pool, PoolClient } from 'pg';
import postgres from 'postgres';
import { drizzle } from 'drizzle-orm/node-postgres';
import knex from 'knex';
import pino from 'pino';
import { createLogger } from 'winston';
import { Kysely, Transaction } from 'kysely';
import { DataSource, EntityManager } from 'typeorm';
import { PrismaClient, Prisma } from '@prisma/client';
import { defineContract, postgres15, postgresDriver } from '@prisma/orm-postgres/contract-builder';
import prisma8 from '@prisma/orm-postgres/runtime';
import { closeBatch, Connection, defineJob, enqueued, runAll, signal, Snooze, Worker } from '..';
import { createQueue, inSubprocess, Job, JobInfo } from '..';

interface Mail {
	to: string;
}
interface Tables {
	ledger: { amount: number };
}

const send = defineJob<Mail>('send_mail', { queue: 'mail' });
const parsed = defineJob('parsed', {
	queue: 'mail',
	parse: (payload) => ({ size: String(payload).length }),
});
defineJob('retried', { queue: 'mail', backoff: (n, error) => (error.code ? n * 1000 : undefined) });
// @ts-expect-error built-in strategies belong to the queue
defineJob('retried', { queue: 'mail', backoff: 'fixed' });
// @ts-expect-error backoff is synchronous
defineJob('retried', { queue: 'mail', backoff: async () => 1000 });
// @ts-expect-error a job needs a queue
defineJob<Mail>('send_mail', {});

export async function temporal(db: Pool, delay: Temporal.Duration, now: Temporal.ZonedDateTime) {
	await send.enqueue(db, { to: 'a' }, { delay });
	await send.enqueue(db, { to: 'a' }, { runAt: now });
	await send.enqueue(db, { to: 'a' }, { runAt: now.toInstant() });
	// @ts-expect-error a time needs a zone
	await send.enqueue(db, { to: 'a' }, { runAt: now.toPlainDateTime() });
	// @ts-expect-error a time is not a duration
	await send.enqueue(db, { to: 'a' }, { delay: now });
	await new Worker(undefined, { queues: {}, stopAfter: delay }).stop(delay);
}

export async function connections(
	prisma: PrismaClient,
	kysely: Kysely<Tables>,
	typeorm: DataSource,
) {
	const pool = new Pool();
	const sql = postgres();
	const all: Connection[] = [
		new Client(),
		pool,
		await pool.connect(),
		sql,
		prisma,
		drizzle(pool),
		knex({}),
		kysely,
		typeorm,
		typeorm.manager,
	];
	for (const db of all)
		await send.enqueue(db, { to: 'ada' }, { delay: '1 hour', runAt: new Date() });
	await sql.begin((tx) => send.enqueue(tx, { to: 'ada' }));
	await prisma.$transaction((tx) => send.enqueue(tx, { to: 'ada' }));
	await drizzle(pool).transaction((tx) => send.enqueue(tx, { to: 'ada' }));
	await knex({}).transaction((tx) => send.enqueue(tx, { to: 'ada' }));
	await kysely.transaction().execute((tx) => send.enqueue(tx, { to: 'ada' }));
	await typeorm.transaction((tx) => send.enqueue(tx, { to: 'ada' }));

	const ids: string[] = await send.enqueueMany(pool, [{ to: 'ada' }], { uniqueKeys: ['a'] });
	await closeBatch(pool, await send.openBatch(pool, { to: 'ada' }));
	const answer: string = await signal(pool, ids[0], 'paid', { euro: 30 }, { uniqueKey: 'k' });
	const waiting: Mail[] = await enqueued(pool, send);
	await runAll(process.env.DATABASE_URL, [send, parsed], { ahead: '2 days' });
	// @ts-expect-error the payload is not a Mail
	await send.enqueue(pool, { address: 'ada' });
	// @ts-expect-error there is no such option
	await send.enqueue(pool, { to: 'ada' }, { dealy: '1 hour' });
	// @ts-expect-error a string is not a connection
	await send.enqueue('postgres://', { to: 'ada' });
	return [answer, waiting];
}

export function results(worker: Worker, pool: Pool) {
	const price = defineJob<string, number>('price', { queue: 'mail' });
	const chunk = { size: 10, wait: 0 };
	worker.handle(price, async (item, job) => {
		const prices: number[] = await job.runMany('many', price, [item]);
		// @ts-expect-error the result is a number
		void (await job.run('one', price, item)).length;
		prices.push(await (await job.start('early', price, item)).result());
		// @ts-expect-error an undeclared result is unknown
		void (await job.run('mail', send, { to: 'ada' })).length;
		return prices[0] + (await price.perform(item));
	});
	worker.handle(price, inSubprocess('price.js'));
	worker.handle(price, { tx: pool }, (item) => item.length);
	worker.handleMany(price, chunk, async (items) => items.map((one) => one.length || new Error()));
	worker.handleMany(send, chunk, async () => {});
	worker.handle(price, async (item, job) =>
		job.step('maybe', async () => item.length || new Snooze(1)),
	);
	worker.handle(price, (item) => item.length || new Snooze(1));
	worker.handleMany(price, chunk, (items) => Promise.allSettled(items.map(async () => 1)));
	// @ts-expect-error an ordinary error must be thrown
	worker.handle(price, (item) => item.length || new Error());
	// @ts-expect-error a handler cannot widen the result
	worker.handle(price, (item) => item.length || null);
	// @ts-expect-error the result is a number
	worker.handle(price, { tx: pool }, async (item) => item);
	// @ts-expect-error each job needs a result
	worker.handleMany(price, chunk, () => {});
}

export async function prisma8Connections() {
	const contract = defineContract(
		{ requiredCapabilities: [...postgres15, ...postgresDriver] },
		() => ({ models: {} }),
	);
	const db = prisma8({ contract, url: 'postgres://' });
	await send.enqueue(db, { to: 'ada' });
	await db.transaction((tx) => send.enqueue(tx, { to: 'ada' }));
	new Worker('postgres://', { queues: { mail: 1 } }).handle(
		send,
		{ tx: (run) => db.transaction(run) },
		() => {},
	);
}

export function handlers(
	prisma: PrismaClient,
	kysely: Kysely<Tables>,
	typeorm: DataSource,
	pool: Pool,
) {
	const worker = new Worker('postgres://', { queues: { mail: 10 }, health: 8081 });
	worker.handle(send, async (mail, job) => {
		if (job.attempt > 1) throw new Snooze('5 min');
		const page: number = await job.step('page', () => 5);
		await fetch(mail.to, { signal: job.signal });
		return page;
	});
	worker.handle(parsed, ({ size }) => size.toFixed());
	worker.handle(
		send,
		{ tx: (run) => prisma.$transaction(run) },
		(mail, job, tx: Prisma.TransactionClient) =>
			tx.ledger.create({ data: { id: 1, amount: 1 } }),
	);
	worker.handle(
		send,
		{ tx: (run) => kysely.transaction().execute(run) },
		(mail, job, tx: Transaction<Tables>) => tx.selectFrom('ledger').execute(),
	);
	worker.handle(send, { tx: (run) => typeorm.transaction(run) }, (mail, job, tx: EntityManager) =>
		tx.query('SELECT 1'),
	);
	worker.handle(send, { tx: pool }, (mail, job, tx) => tx.query<Mail>('SELECT 1'));
	worker.handle(send, { tx: pool }, (mail, job, tx: PoolClient) => tx.query('SELECT 1'));
	// @ts-expect-error the payload is a Mail
	worker.handle(send, (mail) => mail.address);
	// @ts-expect-error a worker needs queues
	return new Worker('postgres://', {});
}

export async function states(db: Pool, info: JobInfo, job: Job) {
	if (info.state === 'dead' || job.signal.reason === 'timeout') return;
	// @ts-expect-error the state is called 'dead'
	if (info.state === 'failed') return;
	// @ts-expect-error the reason is called 'cancelled'
	if (job.signal.reason === 'canceled') return;
	// @ts-expect-error there is no such event
	await createQueue(db, 'mail', { events: ['stalled'] });
}

type Same<A, B> = 0 extends 1 & A ? false : [A, B] extends [B, A] ? true : false;
declare function typeOf<A>(value: A): { is<B>(proof: Same<A, B>): void };

interface Tree {
	at?: Date;
	children: Tree[];
	json: Prisma.JsonValue;
	prune(): void;
}

export async function storedResults(job: Job, tree: Tree, pair: [Date, 'a']) {
	typeOf(await job.step('date', () => new Date())).is<Date>(true);
	const rows = await job.step('rows', () => postgres()<{ at: Date }[]>`SELECT now() AS at`);
	typeOf([rows.count, rows[0].at] as const).is<readonly [number, Date]>(true);
	// @ts-expect-error only the count is kept
	void (await job.step('update', () => postgres()`UPDATE stock SET n = 0`)).command;
	// @ts-expect-error a Map cannot be stored
	(await job.step('map', async () => new Map())).get('key');
	typeOf(await job.step('set', () => ({ seen: new Set([1]) }))).is<{ seen: never }>(true);
	typeOf(await job.step('error', () => [new TypeError()])).is<never[]>(true);
	const note = { name: 'a', message: 'b', at: new Date() };
	typeOf((await job.step('note', () => note)).at).is<Date>(true);
	const typed = [Buffer.from('a'), new URL('a:'), Temporal.Now.instant()] as const;
	typeOf(await job.step('typed', () => typed)).is<typeof typed>(true);
	typeOf(await job.step('nothing', async () => {})).is<null>(true);
	typeOf(await job.step('pair', () => pair)).is<[Date, 'a']>(true);
	typeOf(await job.step('nested', () => [1].map(async (n) => n))).is<number[]>(true);
	typeOf(await job.step('bigint', () => 1n)).is<bigint>(true);
	const stored = await job.step('tree', () => tree);
	typeOf(stored.children[0].at).is<Date | undefined>(true);
	typeOf<keyof typeof stored>('at').is<'at' | 'children' | 'json'>(true);
	const now = defineJob<null, Date>('now', { queue: 'mail' });
	typeOf(await job.runMany('children', now, [null])).is<Date[]>(true);
	typeOf(await job.suspend<{ at: Date }>('paid')).is<{ at: string } | null>(true);
	const untyped: { at: string } = await job.suspend('paid');
	void untyped;
	return stored.json satisfies Prisma.JsonValue;
}

for (const logger of [console, pino(), createLogger()])
	new Worker(undefined, { queues: {}, logger });
