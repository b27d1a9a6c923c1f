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
	#connecting = 0; // how many of the senders are waiting for a client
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

	#startSender(own: Call[]): void {
		this.#senders++;
		void this.#send(own, null);
	}

	#limitWait(): void {
		const onLate = () => {
			this.#timer = undefined;
			if (this.#pool.ending) return;
			if (this.#connecting === 0) this.#startSender([]);
			this.#limitWait();
		};
		this.#timer ??= inBaseContext(() => setTimeout(onLate, MAX_WAIT_MS).unref());
	}

	get #hasWaitingCalls(): boolean {
		return this.#pending.length > 0 || this.#halves.length > 0;
	}

	// Removes and returns the calls for the next statement.
	#take(): Call[] {
		let [jobs, bytes] = [0, 0];
		for (const { job } of this.#pending) {
			bytes += Buffer.byteLength(job[1]) + Buffer.byteLength(job[3] ?? '');
			if (jobs === MAX_JOBS || (jobs > 0 && bytes > MAX_BYTES)) break;
			jobs++;
		}
		const batch = this.#halves.pop() ?? this.#pending.splice(0, jobs);
		if (!this.#hasWaitingCalls) {
			clearTimeout(this.#timer);
			this.#timer = undefined;
		}
		return batch;
	}

	async #connect(): Promise<PoolClient> {
		this.#connecting++;
		try {
			// A statement rejects with the same error that the client emits.
			return (await this.#pool.connect()).on('error', ignore);
		} finally {
			this.#connecting--;
		}
	}

	// Sends one statement, on the given client or a new one, and then continues with the next.
	// It takes waiting calls only once it has a client, because a pending connect() never settles
	// after pool.end(), and another sender may still be able to send them.
	async #send(own: Call[], held: PoolClient | null): Promise<void> {
		let [batch, client] = [own, held];
		try {
			try {
				client ??= await this.#connect();
			} finally {
				if (batch.length === 0) batch = this.#take();
			}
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
		const hasCalls = this.#hasWaitingCalls;
		const mustYield = this.#pool.waitingCount > 0 && !this.#pool.ending;
		const client = !hasCalls || mustYield ? release(held, false) : held;
		if (hasCalls) void this.#send([], client);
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

// Like insertJob(), but may share the statement with other calls. Jobs in groups take more locks at
// commit, so they share only with each other.
export function enqueueShared(pool: Pool, job: NewJob, inGroup: boolean): Promise<SqlValue> {
	const key = `${inGroup} ${job[0]}`;
	const lanes = lanesByPool.get(pool) ?? new Map<string, Lane>();
	const lane = lanes.get(key) ?? new Lane(pool, () => lanes.delete(key));
	lanesByPool.set(pool, lanes.set(key, lane));
	return new Promise((resolve, reject) => {
		lane.add({ job, resolve, reject });
	});
}
