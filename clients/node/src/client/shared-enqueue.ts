// Sends the concurrent enqueues on a pg pool as one statement, so that they share a commit.
//
// Each queue has a few senders, and each sender uses one connection. A call starts a sender if it
// can, so nothing delays a lone enqueue. Otherwise, it goes with the next statement that any of the
// queue's senders starts. clients/shared-enqueues.md gives the reasons for the rules.

import { Pool, type PoolClient } from 'pg';
import { clearTimeout, setTimeout } from 'timers';
import { setImmediate } from 'timers/promises';
import { inBaseContext } from '../db/async-context';
import { arrayLiteral, queryRows, sqlstate, type Connection, type SqlValue } from '../db/database';
import type { Resolvers } from '../db/types';

// The arguments of jobq._enqueue().
export type NewJob = [queue: string, payload: string, name: string, options: SqlValue];

type Call = Resolvers<SqlValue> & { job: NewJob };

const USUAL_SENDERS = 2;
const MAX_WAIT_MS = 10; // a call that has waited this long for a sender starts another
const MAX_JOBS = 500; // per statement
const MAX_CHARS = 1000000; // per statement, unless it has only one job

// JSON text contains no newline. An empty line stands for no options.
const SHARED_SQL = String.raw`SELECT jobq._enqueue($1, payload, name, options) AS id
	FROM unnest(string_to_array($2, E'\n'), $3::text[], string_to_array($4, E'\n', ''))
		job (payload, name, options)`;

// The errors that prove that a statement was rolled back, and that may be due to one of its jobs.
const ROLLED_BACK = /^(0A|22|23|40001|40P01|42|54|55P03|57014|JQ|P0)/;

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
	if (jobs.length === 1) return [await insertJob(db, jobs[0])];
	const column = (i: number) => jobs.map((job) => job[i]);
	const values = [
		jobs[0][0],
		column(1).join('\n'),
		arrayLiteral(column(2)),
		column(3).join('\n'),
	];
	return (await queryRows<{ id: SqlValue }>(db, SHARED_SQL, values)).map((row) => row.id);
}

// The calls for one queue on one pool.
class Lane {
	#pool;
	#onIdle;
	#senders = 0;
	#pending: Call[] = [];
	#halves: Call[][] = []; // the parts of statements that were rolled back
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

	#startSender(batch: Call[]): void {
		this.#senders++;
		void this.#send(batch, null);
	}

	#limitWait(): void {
		const onLate = () => {
			this.#timer = undefined;
			if (!this.#pool.ending) this.#startSender(this.#take());
			if (this.#hasWaitingCalls) this.#limitWait();
		};
		this.#timer ??= inBaseContext(() => setTimeout(onLate, MAX_WAIT_MS).unref());
	}

	get #hasWaitingCalls(): boolean {
		return this.#pending.length > 0 || this.#halves.length > 0;
	}

	// Removes and returns the calls for the next statement.
	#take(): Call[] {
		let [jobs, chars] = [0, 0];
		for (const { job } of this.#pending) {
			chars += job[1].length + (job[3]?.length ?? 0);
			if (jobs === MAX_JOBS || (jobs > 0 && chars > MAX_CHARS)) break;
			jobs++;
		}
		const batch = this.#halves.pop() ?? this.#pending.splice(0, jobs);
		if (!this.#hasWaitingCalls) {
			clearTimeout(this.#timer);
			this.#timer = undefined;
		}
		return batch;
	}

	// Sends one statement, on the given client or a new one, and then continues with the next.
	async #send(batch: Call[], held: PoolClient | null): Promise<void> {
		let client = held;
		try {
			// The statement rejects with the same error that the client emits.
			client ??= (await this.#pool.connect()).on('error', ignore);
			const ids = await insertJobs(
				client,
				batch.map(({ job }) => job),
			);
			batch.forEach((call, i) => call.resolve(ids[i]));
		} catch (error) {
			const isRolledBack = client !== null && ROLLED_BACK.test(sqlstate(error));
			if (isRolledBack && batch.length > 1) {
				const half = batch.length >> 1;
				this.#halves.push(batch.slice(half), batch.slice(0, half));
				this.#limitWait();
			} else for (const call of batch) call.reject(error);
			if (!isRolledBack) client = release(client, true);
		}
		// The callers that we have just answered often enqueue again, and can then stay together.
		if (batch.length > 1) await setImmediate();
		inBaseContext(() => this.#continue(client));
	}

	// Keeps the client while there are calls to send, so that pool.end() waits for them. Unless the
	// pool is ending, anyone who is waiting for a client goes first.
	#continue(held: PoolClient | null): void {
		const batch = this.#take();
		const mustYield = this.#pool.waitingCount > 0 && !this.#pool.ending;
		const client = batch.length === 0 || mustYield ? release(held, false) : held;
		if (batch.length > 0) void this.#send(batch, client);
		else if (--this.#senders === 0) this.#onIdle();
	}
}

function release(client: PoolClient | null, isBroken: boolean): null {
	client?.off('error', ignore).release(isBroken);
	return null;
}

const lanesByPool = new WeakMap<Pool, Map<string, Lane>>();

// Returns whether db is a plain pg pool. Anything else could give each caller its own role or
// transaction, and a pool of one connection keeps its statements in order.
export function canShare(db: Connection): db is Pool {
	return (
		db instanceof Pool &&
		db.query === Pool.prototype.query &&
		db.connect === Pool.prototype.connect &&
		db.listenerCount('acquire') === 0 &&
		db.options.max > 1 &&
		!db.ending
	);
}

// Like insertJob(), but may share the statement with other calls.
export function enqueueShared(pool: Pool, job: NewJob): Promise<SqlValue> {
	const [queue] = job;
	const lanes = lanesByPool.get(pool) ?? new Map<string, Lane>();
	const lane = lanes.get(queue) ?? new Lane(pool, () => lanes.delete(queue));
	lanesByPool.set(pool, lanes.set(queue, lane));
	return new Promise((resolve, reject) => {
		lane.add({ job, resolve, reject });
	});
}
