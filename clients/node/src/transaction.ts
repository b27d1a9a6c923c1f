// Handlers whose writes commit together with the completion of their job.

import type { Pool, PoolClient } from 'pg';
import { setInterval, clearInterval } from 'timers';
import { setImmediate as nextTurn } from 'timers/promises';
import { isPostgresJs, rowsOf, sqlstate, type Connection, type SqlValue } from './database';
import type { TransactionSource } from './handlers';
import { SAVES, statementOf, type Operation, type OperationResponse } from './operations';
import { Discard, LeaseEnded } from './outcomes';
import type { Results } from './results';
import type { Run } from './run';
import type { JobWriter } from './worker-job';

type TransactionWork = (tx: Connection, writer: JobWriter) => unknown;
type WorkStatus = 'completed' | 'suspended' | 'deferred';

// The mark ends with the transaction. SET takes no snapshot, so the handler can still choose its
// isolation level.
const MARK = "SET LOCAL jobq_worker.tx = 'on'";
const MARKED = "current_setting('jobq_worker.tx', true) = 'on'";
// A router has no tables. It would commit each call at once.
const IS_ROUTER = "to_regnamespace('jobq_internal') IS NULL";
const GUARD = `WHERE ${MARKED} AND NOT ${IS_ROUTER}`;
const COMPLETE =
	'SELECT jobq.complete($1::text::bigint, $2::text::bigint, $3::text::jsonb)::text AS status';
const ENDED =
	'a transactional handler must not commit or roll back its transaction. The job is not ' +
	'retried, because that could repeat its writes';
const AT_ROUTER =
	'transactional handlers do not work through a router, which cannot commit the job together ' +
	"with the handler's writes: connect directly to the job's shard";
const TRIES = 4;
const LOOK_AT_POOL = 200; // milliseconds
const TRANSIENT = ['40001', '40P01', '55P03']; // conflicts with other transactions

// The pool of a handler has been ended before its job got a connection.
export class ClosedPool extends Error {
	message = "the handler's connection pool is closed: close it only after the worker has stopped";
}

// Takes a connection. Without a listener from the first moment on, its loss would end the program.
function connect(pool: Pool, onError: (error: Error) => void): Promise<PoolClient> {
	return new Promise((resolve, reject) => {
		// After its end(), a pool of pg never answers those who still wait for it.
		let waits = true;
		const watch = setInterval(() => {
			if (pool.ending !== true) return;
			waits = false;
			clearInterval(watch);
			reject(new ClosedPool());
		}, LOOK_AT_POOL).unref();
		pool.connect((error, client) => {
			clearInterval(watch);
			if (error || !client) return reject(pool.ending === true ? new ClosedPool() : error);
			if (!waits) return client.release();
			client.on('error', onError);
			return resolve(client);
		});
	});
}

// Completes a job without a result, and commits, in one round trip on a pg client.
//
// Only an error would skip the COMMIT, so where GUARD returns no row, this passes an invalid token.
async function completeAndCommit(client: PoolClient, { id, token }: Run): Promise<void> {
	const [atRouter, ended] = ['jobq: connected to a router', 'jobq: transaction already ended'];
	const checked = `CASE WHEN ${IS_ROUTER} THEN '${atRouter}'
		WHEN ${MARKED} THEN '${token}' ELSE '${ended}' END`;
	try {
		await client.query(`SELECT jobq.complete(${id}, ${checked}::bigint, NULL); COMMIT`);
	} catch (error) {
		const { message } = error as Error;
		if (message.includes(atRouter)) throw new Error(AT_ROUTER);
		throw message.includes(ended) ? new Discard(ENDED) : error;
	}
}

// Runs work(client) in a transaction on a pg pool, and ends it with commit(client).
async function inPool(
	pool: Pool,
	work: (client: PoolClient) => Promise<void>,
	commit: (client: PoolClient) => Promise<unknown>,
): Promise<void> {
	let broken: Error | undefined;
	const onError = (error: Error) => {
		broken = error;
	};
	const client = await connect(pool, onError);
	try {
		await client.query(`BEGIN; ${MARK}`);
		await work(client);
		await commit(client);
	} catch (error) {
		await client.query('ROLLBACK').catch(onError);
		throw error;
	} finally {
		client.off('error', onError);
		client.release(broken);
	}
}

// One try of a handler. For its Job, this takes the place of the worker's Results, so that steps
// and waits are committed or rolled back together with the writes.
class Transaction implements JobWriter {
	#db: Connection;
	#results;
	#open = true;
	#suspended = false;
	#abandoned = false;
	#revoke: (() => void) | null = null;

	constructor(db: Connection, results: Results) {
		this.#db = db;
		this.#results = results;
		if (isPostgresJs(db)) ({ proxy: this.#db, revoke: this.#revoke } = Proxy.revocable(db, {}));
	}

	// The driver has ended the transaction while the handler still runs. postgres.js does so when
	// the connection breaks. It would send later statements on a new connection, where they commit
	// by themselves or become part of another transaction.
	abandon() {
		this.#abandoned = true;
		this.#open = false;
		this.#revoke?.();
	}

	noted(run: Run): void {
		this.#results.noted(run);
	}

	async call(operation: Operation): Promise<OperationResponse> {
		await this.#lockJob(operation.run, { isLast: !SAVES.has(operation.action) });
		return this.#ask(operation.run, ...statementOf([operation]));
	}

	// Stores the job's notes ahead of a statement that locks the job. Until the first such
	// statement, the worker sends them, so they survive a rollback. Later lines become part of the
	// transaction. isLast means that the statement may give up the lease.
	async #lockJob(run: Run, { isLast }: { isLast: boolean }): Promise<void> {
		this.#checkOpen(run);
		const hasUnsent = run.notes && (!run.locked || (isLast && run.notes.progress));
		const postponed = hasUnsent ? this.#results.handOver(run) : [];
		run.locked = true;
		if (run.notes === null) return;
		for (const note of [...(await postponed), ...run.notes.takeLog()]) {
			// Concurrent steps can write out of order, and a transaction never resends.
			await this.#ask(run, ...statementOf([{ ...note, seq: null }]));
		}
	}

	// A step can outlive its handler. The connection then belongs to another transaction.
	#checkOpen(run: Run): void {
		if (!this.#open || run.over)
			throw new LeaseEnded(
				run.reason ?? 'the handler has already returned. Did you forget to await a step?',
			);
	}

	async #ask(run: Run, text: string, values: SqlValue[]): Promise<OperationResponse> {
		this.#checkOpen(run);
		const [row] = await rowsOf<OperationResponse>(this.#db, `${text} ${GUARD}`, values);
		if (!row) throw new Error(AT_ROUTER);
		return row;
	}

	suspended(run: Run): void {
		run.ending = true;
		this.#suspended = true;
	}

	// Throws if the transaction must roll back. Otherwise returns 'completed', 'suspended' or, if
	// canDefer is set, possibly 'deferred', which leaves the completion to completeAndCommit().
	async work(
		run: Run,
		handler: TransactionWork,
		{ canDefer }: { canDefer: boolean },
	): Promise<WorkStatus> {
		run.ending = false;
		try {
			const value = await handler(this.#db, this);
			if (run.stepError) throw run.stepError;
			await this.#lockJob(run, { isLast: true });
			run.ending = true;
			const result = this.#results.encode(run, value);
			// A result needs a parameter. As a literal, it would appear in logs and traces.
			const isDeferred = canDefer && result === null;
			if (isDeferred) this.#checkOpen(run);
			else await this.#ask(run, COMPLETE, [run.id, run.token, result]);
			this.#open = false;
			return isDeferred ? 'deferred' : 'completed';
		} catch (error) {
			this.#open = false;
			await nextTurn(); // a driver that has lost the connection gives up by then
			// An abandoned try never returns, for the driver would answer with a ROLLBACK.
			if (this.#abandoned) return new Promise(() => {});
			if (await this.#hasEnded()) throw new Discard(ENDED);
			if (this.#suspended && error instanceof LeaseEnded) return 'suspended';
			throw error;
		}
	}

	// A broken connection and a failed transaction do not answer. Both are rolled back.
	#hasEnded() {
		return rowsOf(this.#db, `SELECT 'yes' AS marked WHERE ${MARKED}`, []).then(
			(rows) => rows.length === 0,
			() => false,
		);
	}
}

// Runs the handler and completes the job in one transaction. If the lease is lost, the completion
// undoes everything.
export async function runInTransaction(
	tx: TransactionSource,
	run: Run,
	results: Results,
	handler: TransactionWork,
): Promise<void> {
	const isPool = typeof tx !== 'function';
	for (let tries = 1; ; tries++) {
		let status: WorkStatus | undefined;
		let working: Transaction | undefined;
		const work = async (db: Connection) => {
			if (!isPool) await rowsOf(db, MARK, []);
			working = new Transaction(db, results);
			status = await working.work(run, handler, { canDefer: isPool }).finally(() => {
				working = undefined;
			});
		};
		const commit = (client: PoolClient) =>
			status === 'deferred' ? completeAndCommit(client, run) : client.query('COMMIT');
		try {
			await (isPool ? inPool(tx as Pool, work, commit) : tx(work));
		} catch (error) {
			if (working) {
				working.abandon();
				run.abort('lost');
			}
			const transient = TRANSIENT.includes(sqlstate(error));
			if (transient && tries < TRIES && run.reason === null) continue;
			throw error;
		} finally {
			run.locked = false;
			run.onUnlocked?.();
		}
		// Knex returns as soon as the handler calls commit() or rollback().
		if (status === undefined) throw new Discard(ENDED);
		if (status !== 'suspended') return;
		results.suspended(run);
		throw new LeaseEnded('suspended');
	}
}
