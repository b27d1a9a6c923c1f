// Runs transactional handlers, whose writes commit atomically with the job's completion.

import type { Pool, PoolClient } from 'pg';
import { setInterval, clearInterval } from 'timers';
import { setImmediate as nextTurn } from 'timers/promises';
import type { WorkerLog } from '../client/logger';
import { isPostgresJs, queryRows, sqlstate, type Connection, type SqlValue } from '../db/database';
import type { TransactionSource } from '../job/handlers';
import { Discard, LeaseEnded, isRunEnded } from '../job/outcomes';
import type { JobRun } from './claimed-job';
import { completeInTransaction, encodeResult } from './job-result';
import type { JobWriter } from './job-store';
import { STEP_ACTIONS, buildStatement, type Operation, type OperationResponse } from './operations';
import type { ResultWriter } from './results';
import { takeLog } from './updates';

type TransactionHandler = (tx: Connection, writer: JobWriter) => unknown;
type HandlerStatus = 'completed' | 'suspended' | 'cancelled' | 'deferred';

// This marker disappears when the transaction ends, which lets us detect a handler that commits or
// rolls back. SET takes no snapshot, so the handler can still choose its isolation level.
const SET_TX_MARKER_SQL = "SET LOCAL jobq_worker.tx = 'on'";
const HAS_TX_MARKER_SQL = "current_setting('jobq_worker.tx', true) = 'on'";
const TX_ENDED_MESSAGE =
	'a transactional handler must not commit or roll back its transaction. The job is not ' +
	'retried, because that could repeat its writes';
const ROLLED_BACK_MESSAGE =
	"the handler's transaction was rolled back, because one of its statements had failed";
const MAX_TX_ATTEMPTS = 4;
const POOL_CHECK_INTERVAL_MS = 200;
const TRANSIENT_SQLSTATES = ['40001', '40P01', '55P03']; // conflicts with other transactions

// Thrown if the handler's pool is closed before the job gets a connection.
export class PoolClosedError extends Error {
	message = "the handler's connection pool is closed: close it only after the worker has stopped";
}

// Checks out a client and attaches the error listener synchronously. A connection error without a
// listener would crash the process.
function connect(pool: Pool, onError: (error: Error) => void): Promise<PoolClient> {
	return new Promise((resolve, reject) => {
		// After pool.end(), pending connect() calls never settle, so poll for that case.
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

// Completes a job and commits the transaction in a single round trip on a pg client. This is only
// used for jobs without a result.
//
// Both statements are sent together, so the only way to stop the COMMIT is to raise an error.
// Instead of filtering by the transaction marker, we therefore pass an invalid token if the marker
// is gone.
async function completeAndCommit(client: PoolClient, { id, token }: JobRun): Promise<void> {
	const ended = 'jobq: transaction already ended';
	const guardedToken = `CASE WHEN ${HAS_TX_MARKER_SQL} THEN '${token}' ELSE '${ended}' END`;
	try {
		await client.query(`SELECT jobq.complete(${id}, ${guardedToken}::bigint, NULL); COMMIT`);
	} catch (error) {
		throw (error as Error).message.includes(ended) ? new Discard(TX_ENDED_MESSAGE) : error;
	}
}

// COMMIT in a failed transaction rolls back without raising an error, so check the command tag.
async function commitOrThrow(client: PoolClient): Promise<void> {
	const { command } = await client.query('COMMIT');
	if (command === 'ROLLBACK') throw new Error(ROLLED_BACK_MESSAGE);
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

// One execution of a transactional handler. It replaces the worker's ResultWriter for that job, so
// that steps and child jobs commit or roll back together with the handler's writes.
class JobTransaction implements JobWriter {
	#db: Connection;
	#results;
	#open = true;
	#log;
	#abandoned = false;
	#onRolledBack;
	#revoke: (() => void) | null = null;
	#lastTurn: Promise<unknown> = Promise.resolve();

	// onRolledBack() is called if the handler's error is final before runHandler() can return.
	constructor(
		db: Connection,
		results: ResultWriter,
		log: WorkerLog,
		onRolledBack: (error: unknown) => void,
	) {
		this.#onRolledBack = onRolledBack;
		this.#db = db;
		this.#log = log;
		this.#results = results;
		if (isPostgresJs(db)) ({ proxy: this.#db, revoke: this.#revoke } = Proxy.revocable(db, {}));
	}

	// Called if the driver ends the transaction while the handler is still running, as postgres.js
	// does when the connection breaks. Block further statements, because postgres.js would send
	// them on a new connection, where they would autocommit or join an unrelated transaction.
	abandon() {
		this.#abandoned = true;
		this.#open = false;
		this.#revoke?.();
	}

	onUpdateBuffered(run: JobRun): void {
		this.#results.onUpdateBuffered(run);
	}

	call(operation: Operation): Promise<OperationResponse> {
		return this.#inTurn(async () => {
			await this.#lockJob(operation.run, { isLast: !STEP_ACTIONS.has(operation.action) });
			return this.#guardedQuery(operation.run, ...buildStatement([operation]));
		});
	}

	// Runs send() once the earlier calls have finished, so that concurrent calls stay in order.
	#inTurn<T>(send: () => Promise<T>): Promise<T> {
		const turn = this.#lastTurn.then(send, send);
		this.#lastTurn = turn;
		return turn;
	}

	// Flushes buffered updates before a statement that locks the job. Until the job is first
	// locked, they go through the worker's connection and survive a rollback. After that, they are
	// part of the transaction. isLast means that the statement may release the lease.
	async #lockJob(run: JobRun, { isLast }: { isLast: boolean }): Promise<void> {
		this.#checkOpen(run);
		const hasUnsent = run.updates && (!run.lockedByTx || isLast);
		const unconfirmed = hasUnsent ? this.#results.handOver(run) : [];
		run.lockedByTx = true;
		if (run.updates === null) return;
		for (const update of await unconfirmed) {
			// Writing the progress would lock it, and keep later values from being stored.
			if (update.action === 'progress' && !isLast) continue;
			await this.#guardedQuery(run, ...buildStatement([update]));
		}
		for (const update of takeLog(run)) {
			// Omit seq, because only this transaction sends these lines.
			await this.#guardedQuery(run, ...buildStatement([{ ...update, seq: null }]));
		}
	}

	// A step that wasn't awaited can outlive its handler. By then, another transaction may be using
	// the connection.
	#checkOpen(run: JobRun): void {
		run.throwIfOver();
		if (!this.#open) throw new LeaseEnded(run.abortReason);
	}

	async #guardedQuery(run: JobRun, text: string, values: SqlValue[]): Promise<OperationResponse> {
		this.#checkOpen(run);
		const [row] = await queryRows<OperationResponse>(
			this.#db,
			`${text} WHERE ${HAS_TX_MARKER_SQL}`,
			values,
		);
		if (!row) throw new Discard(TX_ENDED_MESSAGE);
		return row;
	}

	onSuspended(run: JobRun, outcome: 'suspended' | 'cancelled'): void {
		run.finishingInTx = true;
		run.suspendInTransaction(outcome);
	}

	// Runs the handler, and throws if the transaction must roll back. Normally returns the outcome
	// to commit. If canDefer is set, it may return 'deferred' instead, in which case the caller
	// must complete the job with completeAndCommit().
	async runHandler(
		run: JobRun,
		handler: TransactionHandler,
		{ canDefer }: { canDefer: boolean },
	): Promise<HandlerStatus> {
		run.finishingInTx = false;
		try {
			const value = await handler(this.#db, this);
			await this.#inTurn(() => this.#lockJob(run, { isLast: true }));
			run.finishingInTx = true;
			const result = encodeResult(run, value, this.#log);
			// Only defer the completion if there is no result. completeAndCommit() can't bind
			// parameters, and a result embedded in the SQL text would show up in logs and traces.
			const isDeferred = canDefer && result === null;
			const query = this.#guardedQuery.bind(this, run);
			// This must be the last turn. A step that followed the completion would fail, and that
			// would turn the COMMIT into a rollback.
			await this.#inTurn(async () => {
				if (isDeferred) this.#checkOpen(run);
				else await completeInTransaction(this.#db, query, run, result, this.#log);
				this.#open = false;
			});
			return isDeferred ? 'deferred' : 'completed';
		} catch (error) {
			this.#open = false;
			await nextTurn(); // give the driver time to react to a lost connection
			// If the driver has already ended the transaction, return a promise that never settles.
			// Otherwise, the driver would send a stray ROLLBACK.
			if (this.#abandoned) return new Promise(() => {});
			if (await this.#hasEnded()) throw new Discard(TX_ENDED_MESSAGE);
			const hasContinued = run.state === 'suspending' && isRunEnded(error);
			if (hasContinued) return run.outcome as 'suspended' | 'cancelled';
			if (run.scopes.hasRunningSteps) await this.#outlastSteps(run, error);
			throw error;
		}
	}

	// After an abort, steps may still be running. If we returned the connection to its pool, their
	// writes would autocommit or join another job's transaction. So roll back now, and keep them in
	// a new transaction that the driver will roll back too.
	async #outlastSteps(run: JobRun, error: unknown): Promise<void> {
		await queryRows(this.#db, 'ROLLBACK AND CHAIN', []).catch(() => {});
		this.#onRolledBack(error);
		await run.stepsFinished();
	}

	// Returns whether the handler committed or rolled back by itself. If the query fails, the
	// connection is broken or the transaction is aborted, and either way it will be rolled back.
	#hasEnded() {
		return queryRows(this.#db, `SELECT 'yes' AS marked WHERE ${HAS_TX_MARKER_SQL}`, []).then(
			(rows) => rows.length === 0,
			() => false,
		);
	}
}

// Runs the handler and completes the job in one transaction. If the lease was lost, completing the
// job fails, which rolls back the handler's writes.
export async function runInTransaction(
	tx: TransactionSource,
	run: JobRun,
	results: ResultWriter,
	log: WorkerLog,
	handler: TransactionHandler,
): Promise<void> {
	const isPool = typeof tx !== 'function';
	for (let attempt = 1; ; attempt++) {
		let status: HandlerStatus | undefined;
		let transaction: JobTransaction | undefined;
		const { promise: rolledBack, reject } = Promise.withResolvers<never>();
		const rejectEarly = (error: unknown) => {
			transaction = undefined;
			reject(error);
		};
		const work = async (db: Connection) => {
			if (!isPool) await queryRows(db, SET_TX_MARKER_SQL, []);
			transaction = new JobTransaction(db, results, log, rejectEarly);
			status = await transaction
				.runHandler(run, handler, { canDefer: isPool })
				.finally(() => {
					transaction = undefined;
				});
		};
		const commit = (client: PoolClient) =>
			status === 'deferred' ? completeAndCommit(client, run) : commitOrThrow(client);
		try {
			const finished = isPool ? withPoolTransaction(tx as Pool, work, commit) : tx(work);
			await Promise.race([finished, rolledBack]);
		} catch (error) {
			run.rollBack();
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
		run.commit(status === 'deferred' ? 'completed' : status);
		if (run.outcome !== 'completed') run.throwIfOver();
		return;
	}
}
