// Handlers whose writes commit together with the completion of their job.

import type { Pool, PoolClient } from 'pg';
import { setInterval, clearInterval } from 'timers';
import { setImmediate as nextTurn } from 'timers/promises';
import { isPostgresJs, queryRows, sqlstate, type Connection, type SqlValue } from './database';
import type { TransactionSource } from './handlers';
import { STEP_ACTIONS, buildStatement, type Operation, type OperationResponse } from './operations';
import { Discard, LeaseEnded } from './outcomes';
import type { ResultWriter } from './results';
import type { JobRun } from './run';
import type { JobWriter } from './worker-job';

type TransactionHandler = (tx: Connection, writer: JobWriter) => unknown;
type HandlerStatus = 'completed' | 'suspended' | 'deferred';

// The mark ends with the transaction. SET takes no snapshot, so the handler can still choose its
// isolation level.
const SET_TX_MARKER_SQL = "SET LOCAL jobq_worker.tx = 'on'";
const HAS_TX_MARKER_SQL = "current_setting('jobq_worker.tx', true) = 'on'";
// A router has no tables. It would commit each call at once.
const IS_ROUTER_SQL = "to_regnamespace('jobq_internal') IS NULL";
const TX_GUARD_SQL = `WHERE ${HAS_TX_MARKER_SQL} AND NOT ${IS_ROUTER_SQL}`;
const COMPLETE_SQL =
	'SELECT jobq.complete($1::text::bigint, $2::text::bigint, $3::text::jsonb)::text AS status';
const TX_ENDED_MESSAGE =
	'a transactional handler must not commit or roll back its transaction. The job is not ' +
	'retried, because that could repeat its writes';
const ROUTER_UNSUPPORTED_MESSAGE =
	'transactional handlers do not work through a router, which cannot commit the job together ' +
	"with the handler's writes: connect directly to the job's shard";
const MAX_TX_ATTEMPTS = 4;
const POOL_CHECK_INTERVAL_MS = 200; // milliseconds
const TRANSIENT_SQLSTATES = ['40001', '40P01', '55P03']; // conflicts with other transactions

// The pool of a handler has been ended before its job got a connection.
export class PoolClosedError extends Error {
	message = "the handler's connection pool is closed: close it only after the worker has stopped";
}

// Takes a connection. Without a listener from the first moment on, its loss would end the program.
function connect(pool: Pool, onError: (error: Error) => void): Promise<PoolClient> {
	return new Promise((resolve, reject) => {
		// After its end(), a pool of pg never answers those who still wait for it.
		let waiting = true;
		const timer = setInterval(() => {
			if (pool.ending !== true) return;
			waiting = false;
			clearInterval(timer);
			reject(new PoolClosedError());
		}, POOL_CHECK_INTERVAL_MS).unref();
		pool.connect((error, client) => {
			clearInterval(timer);
			if (error || !client)
				return reject(pool.ending === true ? new PoolClosedError() : error);
			if (!waiting) return client.release();
			client.on('error', onError);
			return resolve(client);
		});
	});
}

// Completes a job without a result, and commits, in one round trip on a pg client.
//
// Only an error would skip the COMMIT, so where GUARD returns no row, this passes an invalid token.
async function completeAndCommit(client: PoolClient, { id, token }: JobRun): Promise<void> {
	const [atRouter, ended] = ['jobq: connected to a router', 'jobq: transaction already ended'];
	const guardedToken = `CASE WHEN ${IS_ROUTER_SQL} THEN '${atRouter}'
		WHEN ${HAS_TX_MARKER_SQL} THEN '${token}' ELSE '${ended}' END`;
	try {
		await client.query(`SELECT jobq.complete(${id}, ${guardedToken}::bigint, NULL); COMMIT`);
	} catch (error) {
		const { message } = error as Error;
		if (message.includes(atRouter)) throw new Error(ROUTER_UNSUPPORTED_MESSAGE);
		throw message.includes(ended) ? new Discard(TX_ENDED_MESSAGE) : error;
	}
}

// Runs work(client) in a transaction on a pg pool, and ends it with commit(client).
async function withPoolTransaction(
	pool: Pool,
	work: (client: PoolClient) => Promise<void>,
	commit: (client: PoolClient) => Promise<unknown>,
): Promise<void> {
	let connectionError: Error | undefined;
	const onError = (error: Error) => {
		connectionError = error;
	};
	const client = await connect(pool, onError);
	try {
		await client.query(`BEGIN; ${SET_TX_MARKER_SQL}`);
		await work(client);
		await commit(client);
	} catch (error) {
		await client.query('ROLLBACK').catch(onError);
		throw error;
	} finally {
		client.off('error', onError);
		client.release(connectionError);
	}
}

// One try of a handler. For its Job, this takes the place of the worker's Results, so that steps
// and waits are committed or rolled back together with the writes.
class JobTransaction implements JobWriter {
	#db: Connection;
	#results;
	#open = true;
	#isSuspended = false;
	#abandoned = false;
	#revoke: (() => void) | null = null;

	constructor(db: Connection, results: ResultWriter) {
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

	onUpdateBuffered(run: JobRun): void {
		this.#results.onUpdateBuffered(run);
	}

	async call(operation: Operation): Promise<OperationResponse> {
		await this.#lockJob(operation.run, { isLast: !STEP_ACTIONS.has(operation.action) });
		return this.#guardedQuery(operation.run, ...buildStatement([operation]));
	}

	// Stores the job's notes ahead of a statement that locks the job. Until the first such
	// statement, the worker sends them, so they survive a rollback. Later lines become part of the
	// transaction. isLast means that the statement may give up the lease.
	async #lockJob(run: JobRun, { isLast }: { isLast: boolean }): Promise<void> {
		this.#checkOpen(run);
		const hasUnsent = run.updates && (!run.lockedByTx || (isLast && run.updates.progress));
		const postponed = hasUnsent ? this.#results.handOver(run) : [];
		run.lockedByTx = true;
		if (run.updates === null) return;
		for (const update of [...(await postponed), ...run.updates.takeLog()]) {
			// Concurrent steps can write out of order, and a transaction never resends.
			await this.#guardedQuery(run, ...buildStatement([{ ...update, seq: null }]));
		}
	}

	// A step can outlive its handler. The connection then belongs to another transaction.
	#checkOpen(run: JobRun): void {
		if (!this.#open || run.leaseGone)
			throw new LeaseEnded(
				run.abortReason ??
					'the handler has already returned. Did you forget to await a step?',
			);
	}

	async #guardedQuery(run: JobRun, text: string, values: SqlValue[]): Promise<OperationResponse> {
		this.#checkOpen(run);
		const [row] = await queryRows<OperationResponse>(
			this.#db,
			`${text} ${TX_GUARD_SQL}`,
			values,
		);
		if (!row) throw new Error(ROUTER_UNSUPPORTED_MESSAGE);
		return row;
	}

	markSuspended(run: JobRun): void {
		run.finishingInTx = true;
		this.#isSuspended = true;
	}

	// Throws if the transaction must roll back. Otherwise returns 'completed', 'suspended' or, if
	// canDefer is set, possibly 'deferred', which leaves the completion to completeAndCommit().
	async runHandler(
		run: JobRun,
		handler: TransactionHandler,
		{ canDefer }: { canDefer: boolean },
	): Promise<HandlerStatus> {
		run.finishingInTx = false;
		try {
			const value = await handler(this.#db, this);
			if (run.stepError) throw run.stepError;
			await this.#lockJob(run, { isLast: true });
			run.finishingInTx = true;
			const result = this.#results.encodeResult(run, value);
			// A result needs a parameter. As a literal, it would appear in logs and traces.
			const isDeferred = canDefer && result === null;
			if (isDeferred) this.#checkOpen(run);
			else await this.#guardedQuery(run, COMPLETE_SQL, [run.id, run.token, result]);
			this.#open = false;
			return isDeferred ? 'deferred' : 'completed';
		} catch (error) {
			this.#open = false;
			await nextTurn(); // a driver that has lost the connection gives up by then
			// An abandoned try never returns, for the driver would answer with a ROLLBACK.
			if (this.#abandoned) return new Promise(() => {});
			if (await this.#hasEnded()) throw new Discard(TX_ENDED_MESSAGE);
			if (this.#isSuspended && error instanceof LeaseEnded) return 'suspended';
			throw error;
		}
	}

	// A broken connection and a failed transaction do not answer. Both are rolled back.
	#hasEnded() {
		return queryRows(this.#db, `SELECT 'yes' AS marked WHERE ${HAS_TX_MARKER_SQL}`, []).then(
			(rows) => rows.length === 0,
			() => false,
		);
	}
}

// Runs the handler and completes the job in one transaction. If the lease is lost, the completion
// undoes everything.
export async function runInTransaction(
	tx: TransactionSource,
	run: JobRun,
	results: ResultWriter,
	handler: TransactionHandler,
): Promise<void> {
	const isPool = typeof tx !== 'function';
	for (let attempt = 1; ; attempt++) {
		let status: HandlerStatus | undefined;
		let transaction: JobTransaction | undefined;
		const work = async (db: Connection) => {
			if (!isPool) await queryRows(db, SET_TX_MARKER_SQL, []);
			transaction = new JobTransaction(db, results);
			status = await transaction
				.runHandler(run, handler, { canDefer: isPool })
				.finally(() => {
					transaction = undefined;
				});
		};
		const commit = (client: PoolClient) =>
			status === 'deferred' ? completeAndCommit(client, run) : client.query('COMMIT');
		try {
			await (isPool ? withPoolTransaction(tx as Pool, work, commit) : tx(work));
		} catch (error) {
			if (transaction) {
				transaction.abandon();
				run.abort('lost');
			}
			const transient = TRANSIENT_SQLSTATES.includes(sqlstate(error));
			if (transient && attempt < MAX_TX_ATTEMPTS && run.abortReason === null) continue;
			throw error;
		} finally {
			run.lockedByTx = false;
			run.onUnlocked?.();
		}
		// Knex returns as soon as the handler calls commit() or rollback().
		if (status === undefined) throw new Discard(TX_ENDED_MESSAGE);
		if (status !== 'suspended') return;
		results.markSuspended(run);
		throw new LeaseEnded('suspended');
	}
}
