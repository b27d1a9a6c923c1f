// Sends the concurrent enqueues on a pg pool as one statement, so that they share a commit.
//
// Each queue has a few senders, and each sender uses one connection. A call starts a sender if it
// can, so nothing delays a lone enqueue. Otherwise, it goes with the next statement that any of the
// queue's senders starts. clients/shared-enqueues.md gives the reasons for the rules.

import { performance } from 'perf_hooks';
import { Client, Pool, type PoolClient } from 'pg';
import timers from 'timers';
import { scheduler } from 'timers/promises';
import { inBaseContext } from '../db/async-context';
import { arrayLiteral, queryRows, sqlstate, type Connection, type SqlValue } from '../db/database';
import type { Resolvers } from '../db/types';

// The arguments of jobq._enqueue().
export type NewJob = [queue: string, payload: string, name: string, options: SqlValue];

interface Call extends Resolvers<SqlValue> {
	job: NewJob;
	since: number; // when it began to wait for a sender
	maxJobs: number; // the limit for its statement, which each rollback halves
}

// Mock timers replace the module's functions, so capture the real ones.
const { setTimeout, clearTimeout } = timers;

const USUAL_SENDERS = 2;
const MAX_WAIT_MS = 10; // a call that has waited this long for a sender starts another
const MAX_JOBS = 500; // per statement
const MAX_BYTES = 1000000; // per statement, unless it has only one job

// JSON text contains no newline. An empty line stands for no options.
const SHARED_SQL = String.raw`SELECT jobq._enqueue($1, payload, name, options) AS id
	FROM unnest(string_to_array($2, E'\n'), $3::text[], string_to_array($4, E'\n', ''))
		job (payload, name, options)`;

// The errors that prove that a statement was rolled back, and that may be due to one of its jobs.
// A cancellation (57014) is not one of them, because the server can report it after the commit.
const ROLLED_BACK = /^(0A|22|23|40001|40P01|42|54|55P03|JQ|P0)/;

const ignore = () => {};

// Enqueues one job with a statement of its own, and returns what jobq._enqueue() returns.
export async function insertJob(db: Connection, job: NewJob): Promise<SqlValue> {
	const rows = await (job[3] === null
		? queryRows<{ id: SqlValue }>(
				db,
				'SELECT jobq._enqueue($1, $2, $3, NULL) AS id',
				job.slice(0, 3),
			)
		: queryRows<{ id: SqlValue }>(db, 'SELECT jobq._enqueue($1, $2, $3, $4) AS id', job));
	return rows[0].id;
}

async function insertJobs(db: Connection, jobs: NewJob[]): Promise<SqlValue[]> {
	if (jobs.length < 2) return Promise.all(jobs.map((job) => insertJob(db, job)));
	const column = (i: number) => jobs.map((job) => job[i]);
	const values = [
		jobs[0][0],
		column(1).join('\n'),
		arrayLiteral(column(2)),
		column(3).join('\n'),
	];
	return (await queryRows<{ id: SqlValue }>(db, SHARED_SQL, values)).map((row) => row.id);
}

// The calls that may share a statement.
class Lane {
	#pool;
	#onIdle;
	#senders = 0;
	#pending: Call[] = [];
	#timer?: NodeJS.Timeout; // set while calls are waiting for a sender

	constructor(pool: Pool, onIdle: () => void) {
		this.#pool = pool;
		this.#onIdle = onIdle;
	}

	// Only a call that starts a sender runs in its caller's async context.
	add(call: Call): void {
		if (this.#senders < USUAL_SENDERS) return this.#startSender([call]);
		this.#pending.push(call);
		this.#limitWait();
	}

	#startSender(own: Call[]): void {
		this.#senders++;
		void this.#send(own, null);
	}

	#limitWait(): void {
		this.#timer ??= inBaseContext(() => setTimeout(() => this.#onLate(), MAX_WAIT_MS).unref());
	}

	#onLate(): void {
		const { ending, idleCount, options } = this.#pool;
		const timeout = options.connectionTimeoutMillis;
		this.#timer = undefined;
		if (timeout && idleCount === 0) this.#expire(performance.now() - timeout);
		if (this.#pending.length === 0) return;
		if (!ending && this.#senders < options.max) this.#startSender([]);
		if (!ending || timeout) this.#limitWait();
	}

	// Fails the calls that have waited since the cutoff, with the message that pool.query() uses.
	#expire(cutoff: number): void {
		this.#pending = this.#pending.filter((call) => {
			if (call.since > cutoff) return true;
			call.reject(new Error('timeout exceeded when trying to connect'));
			return false;
		});
	}

	// Removes and returns the calls for the next statement.
	#take(): Call[] {
		let [jobs, bytes, limit] = [0, 0, MAX_JOBS];
		for (const { job, maxJobs } of this.#pending) {
			bytes += Buffer.byteLength(job[1]) + Buffer.byteLength(job[3] ?? '');
			limit = Math.min(limit, maxJobs);
			if (jobs >= limit || (jobs > 0 && bytes > MAX_BYTES)) break;
			jobs++;
		}
		if (jobs === this.#pending.length) {
			clearTimeout(this.#timer);
			this.#timer = undefined;
		}
		return this.#pending.splice(0, jobs);
	}

	// Sends one statement, on the given client or a new one, and then continues with the next.
	// It takes waiting calls only once it has a client, because a pending connect() never settles
	// after pool.end(), and another sender may still be able to send them.
	async #send(own: Call[], held: PoolClient | null): Promise<void> {
		let [batch, client] = [own, held];
		const start = performance.now();
		try {
			// A statement rejects with the same error that the client emits.
			client ??= (await this.#pool.connect()).on('error', ignore);
			if (batch.length === 0) batch = this.#take();
			const ids = await insertJobs(
				client,
				batch.map(({ job }) => job),
			);
			batch.forEach((call, i) => call.resolve(ids[i]));
		} catch (error) {
			// As with pool.query(), a failed checkout fails one call that waited throughout.
			if (client === null && batch.length === 0 && this.#pending[0]?.since <= start)
				batch = this.#pending.splice(0, 1);
			const isRolledBack = client !== null && ROLLED_BACK.test(sqlstate(error));
			if (isRolledBack && batch.length > 1) {
				const retry = { since: performance.now(), maxJobs: Math.ceil(batch.length / 2) };
				this.#pending.unshift(...batch.map((call) => ({ ...call, ...retry })));
				this.#limitWait();
			} else for (const call of batch) call.reject(error);
			if (!isRolledBack) client = release(client, true);
		}
		// The callers that we have just answered often enqueue again, and can then stay together.
		// Unlike setImmediate(), this works even if timers were mocked before jobq was loaded.
		if (batch.length > 1) await scheduler.yield();
		inBaseContext(() => this.#continue(client));
	}

	// Keeps the client while there are calls to send, so that pool.end() waits for them. Unless the
	// pool is ending, anyone who is waiting for a client goes first. If it is, a sender without a
	// client leaves the calls to the others.
	#continue(held: PoolClient | null): void {
		const { ending, waitingCount } = this.#pool;
		const hasCalls = this.#pending.length > 0 && !(ending && !held && this.#senders > 1);
		const client = !hasCalls || (waitingCount > 0 && !ending) ? release(held, false) : held;
		if (hasCalls) void this.#send([], client);
		else if (--this.#senders === 0) this.#onIdle();
	}
}

function release(client: PoolClient | null, isBroken: boolean): null {
	client?.off('error', ignore).release(isBroken);
	return null;
}

const lanesByPool = new WeakMap<Pool, Map<string, Lane>>();

// pg's Pool inherits query() from pg-pool, where it is a method. A wrapper that was installed there
// before jobq was loaded is a function instead.
const inheritedQuery = (Object.getPrototypeOf(Pool.prototype) as { query: unknown }).query;
const plainQuery = /^query\b/.test(Function.prototype.toString.call(inheritedQuery))
	? inheritedQuery
	: null;

// Returns whether db is a plain pg pool. Anything else could give each caller its own role or
// transaction, and a pool of one connection keeps its statements in order.
export function canShare(db: Connection): db is Pool {
	return (
		db instanceof Pool &&
		db.query === plainQuery &&
		db.connect === Pool.prototype.connect &&
		(db.options.Client ?? Client) === Client &&
		db.options.max > 1 &&
		!db.ending
	);
}

// Like insertJob(), but may share the statement with other calls. Jobs in groups take more locks at
// commit, so they share only with each other.
export function enqueueShared(pool: Pool, job: NewJob, inGroup: boolean): Promise<SqlValue> {
	const key = `${inGroup} ${job[0]}`;
	const lanes = lanesByPool.getOrInsertComputed(pool, () => new Map());
	const lane = lanes.getOrInsertComputed(key, () => new Lane(pool, () => lanes.delete(key)));
	return new Promise((resolve, reject) => {
		lane.add({ job, resolve, reject, since: performance.now(), maxJobs: MAX_JOBS });
	});
}
