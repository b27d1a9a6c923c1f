// Runs jobs one at a time inside a test's transaction.

import { WorkerLog } from '../client/logger';
import { requireHandler } from '../client/perform';
import { queryRows, arrayLiteral, sqlstate, type Connection, type SqlValue } from '../db/database';
import type { ClaimResponse } from '../db/dequeue';
import * as json from '../db/json';
import type { Interval } from '../db/types';
import { intervalParam } from '../db/values';
import { errorText, joinTruncated } from '../job/error-text';
import type { InternalDefinition } from '../job/handlers';
import { runJobMiddleware } from '../job/middleware';
import { Snooze, Discard, LeaseEnded, RetryIn, validateOutcome } from '../job/outcomes';
import { parsePayload } from '../job/parse';
import { inBaseContext } from '../db/async-context';
import { planRetry, logInvalidRetryDelay } from '../worker/backoff';
import { JobRun } from '../worker/claimed-job';
import { HandlerRegistry } from '../worker/handler-registry';
import { completeInTransaction, encodeResult } from '../worker/job-result';
import { createJob, type JobWriter } from '../worker/job-store';
import {
	buildStatement,
	coolDownOperation,
	type Operation,
	type OperationResponse,
} from '../worker/operations';
import { takeLog } from '../worker/updates';

const JOB_PARAMS = '$1::text::bigint, $2::text::bigint';
const CLAIM_SQL = `SELECT jobq._dequeue_any($1::text::text[], 1, '1 hour', 'runAll', NULL, NULL,
	NULL, NULL, NULL, NULL, NULL, $2::text, 1) AS value`;
const FAIL_SQL = `SELECT jobq.fail(${JOB_PARAMS}, $3::text, $4::text::interval,
	retry => $5::text::boolean)::text`;
const RELEASE_SQL = `SELECT jobq.release(${JOB_PARAMS}, $3::text::interval, $4::text)::text`;
const RELEASE_UNTIL_SQL = `SELECT jobq.release(${JOB_PARAMS},
	greatest($3::text::timestamptz - jobq.clock(), '0'))::text`;
const NEXT_DUE_SQL = `SELECT jobq._next_start($1::text::text[], $2::text::timestamptz,
	$3::text::timestamptz)::text AS value`;
const CLOCK_PLUS_INTERVAL_SQL = 'SELECT (jobq.clock() + $1::text::interval)::text AS value';
const SET_CLOCK_SQL = `SELECT jobq.test_clock(
	greatest(greatest($1::text::timestamptz, jobq.clock()) - clock_timestamp(), '0'),
	local => true)::text AS value`;

// Stands in for both the worker and its ResultWriter, using the test's connection.
class InlineRunner implements JobWriter {
	errors: unknown[] = [];
	#db;
	#running: JobRun | null = null; // the run whose handler or middleware has not finished
	#log = new WorkerLog();
	#definitions = new HandlerRegistry<InternalDefinition>();

	constructor(db: Connection, definitions: InternalDefinition[]) {
		this.#db = db;
		for (const definition of definitions) this.#definitions.add(definition);
	}

	async call(operation: Operation): Promise<OperationResponse> {
		const { run } = operation;
		run.throwIfOver();
		await this.#writeUpdates(run);
		// A branch that outlives its handler must not use the lease after the outcome has been
		// sent, because the server's error would abort the test's transaction.
		if (run !== this.#running) throw new LeaseEnded(run.outcome ?? 'failed');
		return this.#execute(operation);
	}

	async #execute(operation: Operation): Promise<OperationResponse> {
		return (await queryRows<OperationResponse>(this.#db, ...buildStatement([operation])))[0];
	}

	async #finish(run: JobRun, text: string, values: SqlValue[]): Promise<void> {
		await this.#writeUpdates(run);
		await this.queryValue(text, run.id, run.token, ...values);
	}

	async #writeUpdates(run: JobRun): Promise<void> {
		for (const update of takeLog(run)) await this.#execute(update);
	}

	onUpdateBuffered() {}

	onSuspended(run: JobRun, outcome: 'suspended' | 'cancelled'): void {
		run.end(outcome);
	}

	async queryValue(text: string, ...values: SqlValue[]): Promise<SqlValue> {
		return (await queryRows(this.#db, text, values))?.[0]?.value;
	}

	// Runs all ready jobs, and returns whether any handler ran. Jobs without a handler are delayed
	// until stopAt.
	async runReady(queues: string[], stopAt: SqlValue): Promise<boolean> {
		const unhandled = []; // held until the end, so that we don't claim them again
		let ran = false;
		const claim = () =>
			this.queryValue(CLAIM_SQL, arrayLiteral(queues), this.#definitions.limits);
		for (let text; (text = await claim());) {
			const run = new JobRun(json.parse<ClaimResponse>(text)[1], Infinity);
			const definition = run.unreadableReason ? undefined : this.#definitions.forJob(run);
			if (definition) await this.#run(run, definition);
			else unhandled.push(run);
			ran ||= definition !== undefined;
		}
		for (const run of unhandled) await this.#finish(run, RELEASE_UNTIL_SQL, [stopAt]);
		return ran;
	}

	// Runs the handler inside a savepoint. This emulates a transactional handler's transaction, and
	// keeps a failed query from aborting the test's transaction.
	async #run(run: JobRun, definition: InternalDefinition): Promise<void> {
		const { aroundJob } = definition;
		const handler = requireHandler(definition);
		const settings = { definition, log: this.#log, rollsBack: false };
		const job = createJob(run, this, settings);
		// As in a worker, the rules for transactional handlers don't apply to their middleware.
		const handlerJob = handler.tx
			? createJob(run, this, { ...settings, rollsBack: true })
			: job;
		const work = () =>
			run.callHandler(() =>
				handler.run(
					parsePayload(definition, run.payload),
					handlerJob,
					handler.tx && this.#db,
				),
			);
		const release = () => this.queryValue('RELEASE jobq_job');
		const rollBack = () => this.queryValue('ROLLBACK TO jobq_job').then(release);
		await this.queryValue('SAVEPOINT jobq_job');
		let result;
		this.#running = run;
		try {
			const value = await inBaseContext(() => runJobMiddleware(aroundJob, run, job, work));
			this.#running = null;
			result = run.isOver ? null : encodeResult(run, value, this.#log);
		} catch (error) {
			this.#running = null;
			await (handler.tx && !run.isOver ? rollBack() : release().catch(rollBack));
			if (!run.isOver)
				await this.#recordError(
					run,
					run.failures.fatalError ?? validateOutcome(run, error),
				);
			return;
		}
		await release().catch(rollBack);
		if (!run.isOver) await this.#complete(run, result);
	}

	async #complete(run: JobRun, result: SqlValue): Promise<void> {
		const query = async (text: string, values: SqlValue[]) =>
			(await queryRows<OperationResponse>(this.#db, text, values))[0];
		await this.#writeUpdates(run);
		await this.queryValue('SAVEPOINT jobq_complete');
		try {
			await completeInTransaction(this.#db, query, run, result, this.#log);
		} catch (error) {
			if (!(error instanceof Discard)) throw error;
			await this.queryValue('ROLLBACK TO jobq_complete');
			await this.#recordError(run, error);
		}
		await this.queryValue('RELEASE jobq_complete');
		run.end('completed');
	}

	async #recordError(run: JobRun, error: unknown): Promise<void> {
		if (error instanceof Snooze) {
			const coolDown = coolDownOperation(run, error);
			if (coolDown) await this.#execute(coolDown);
			const reason = error.reason ? joinTruncated([error.reason]) : null;
			await this.#finish(run, RELEASE_SQL, [error.delay, reason]);
		} else if (run.settle(true, error) === 'cancelled') {
			await this.#finish(run, FAIL_SQL, ['cancelled', null, 'true']);
		} else {
			if (!(error instanceof RetryIn || error instanceof Discard)) this.errors.push(error);
			await this.#fail(run, error);
		}
		run.end(run.settle(true, error));
	}

	// Fails the job. Like a worker, falls back to the queue's backoff if the server rejects the
	// delay.
	async #fail(run: JobRun, error: unknown): Promise<void> {
		const { backoff } = this.#definitions.forJob(run)!;
		const { retry, retryIn: delay } = planRetry(backoff, run, error, this.#log);
		const send = (retryIn: SqlValue) =>
			this.#finish(run, FAIL_SQL, [
				errorText(error, run.failures.notes),
				retryIn,
				`${retry}`,
			]);
		// Write the buffered updates before the savepoint, so that they survive a rollback.
		await this.#writeUpdates(run);
		await this.queryValue('SAVEPOINT jobq_fail');
		try {
			await send(delay);
		} catch (rejection) {
			if (delay === null || !/^22/.test(sqlstate(rejection))) throw rejection;
			logInvalidRetryDelay(run, rejection, this.#log);
			await this.queryValue('ROLLBACK TO jobq_fail');
			await send(null);
		}
		await this.queryValue('RELEASE jobq_fail');
	}
}

// Runs the jobs in the caller's transaction, and returns the errors that their handlers threw.
export async function runInline(
	db: Connection,
	definitions: InternalDefinition[],
	queues: string[],
	ahead: Interval = 0,
): Promise<unknown[]> {
	const inline = new InlineRunner(db, definitions);
	await inline.queryValue('SAVEPOINT jobq_job').catch((cause) => {
		throw new TypeError(
			'runAll() requires a database URL or a connection with an open transaction',
			{ cause },
		);
	});
	await inline.queryValue('RELEASE jobq_job');
	await inline.queryValue('SELECT jobq.test_settle()::text');
	const stopAt = await inline.queryValue(CLOCK_PLUS_INTERVAL_SQL, intervalParam(ahead, 'ahead'));
	// Every job that is due by this time is visible to the claims that follow.
	let checkedUntil = await inline.queryValue(CLOCK_PLUS_INTERVAL_SQL, '0');
	await inline.runReady(queues, stopAt);
	let due;
	do {
		// A rate-limited job may have become ready since the last claim, and NEXT_DUE_SQL would not
		// report it. Claim again after each lookup, so that we don't miss such jobs.
		do due = await inline.queryValue(NEXT_DUE_SQL, arrayLiteral(queues), checkedUntil, stopAt);
		while (await inline.runReady(queues, stopAt));
		checkedUntil = await inline.queryValue(SET_CLOCK_SQL, due ?? stopAt);
		await inline.runReady(queues, stopAt);
	} while (due);
	return inline.errors;
}
