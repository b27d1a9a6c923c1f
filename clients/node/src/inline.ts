// Runs jobs one at a time inside a test's transaction.

import { retryPlan, logRefusedDelay } from './backoff';
import { inBaseContext } from './context';
import { rowsOf, arrayText, sqlstate, type Connection, type SqlValue } from './database';
import type { ClaimResponse } from './dequeue';
import { errorText, fit } from './error-text';
import { finished } from './finished';
import { Handlers, type InternalDefinition } from './handlers';
import * as json from './json';
import { Log } from './log';
import { insideJobMiddleware } from './middleware';
import { statementOf, coolDownOf, type Operation, type OperationResponse } from './operations';
import { Snooze, Discard, RetryIn, LeaseEnded, checkedOutcome } from './outcomes';
import { handlerOf } from './perform';
import { Run } from './run';
import type { Interval } from './types';
import { interval } from './values';
import { WorkerJob, type JobWriter } from './worker-job';

const JOB = '$1::text::bigint, $2::text::bigint';
const CLAIM = `SELECT jobq._dequeue_any($1::text::text[], 1, '1 hour', 'runAll', NULL, NULL, NULL,
	NULL, NULL, NULL) AS value`;
const COMPLETE = `SELECT jobq.complete(${JOB}, $3::text::jsonb)::text`;
const FAIL = `SELECT jobq.fail(${JOB}, $3::text, $4::text::interval,
	retry => $5::text::boolean)::text`;
const RELEASE = `SELECT jobq.release(${JOB}, $3::text::interval, $4::text)::text`;
const PUT_OFF = `SELECT jobq.release(${JOB},
	greatest($3::text::timestamptz - jobq.clock(), '0'))::text`;
const NEXT_DUE = `SELECT jobq._next_start($1::text::text[], $2::text::timestamptz,
	$3::text::timestamptz)::text AS value`;
const LATER = 'SELECT (jobq.clock() + $1::text::interval)::text AS value';
const SET_CLOCK = `SELECT jobq.test_clock(
	greatest(greatest($1::text::timestamptz, jobq.clock()) - clock_timestamp(), '0'),
	local => true)::text AS value`;

// Takes the place of the worker, and of its Results for the Job of a handler.
class Inline implements JobWriter {
	errors: unknown[] = [];
	#db;
	#log = new Log();
	#definitions = new Handlers<InternalDefinition>();

	constructor(db: Connection, definitions: InternalDefinition[]) {
		this.#db = db;
		for (const definition of definitions) this.#definitions.add(definition);
	}

	async call(operation: Operation): Promise<OperationResponse> {
		await this.#writeNotes(operation.run);
		return (await rowsOf<OperationResponse>(this.#db, ...statementOf([operation])))[0];
	}

	async #finish(run: Run, text: string, values: SqlValue[]): Promise<void> {
		await this.#writeNotes(run);
		await this.ask(text, run.id, run.token, ...values);
	}

	async #writeNotes(run: Run): Promise<void> {
		for (const note of run.notes?.takeLog() ?? []) await this.call(note);
	}

	noted() {}

	suspended() {}

	async ask(text: string, ...values: SqlValue[]): Promise<SqlValue> {
		return (await rowsOf(this.#db, text, values))?.[0]?.value;
	}

	// Returns whether a handler has run. Jobs without one are put off until the time end.
	async runReady(queues: string[], end: SqlValue): Promise<boolean> {
		const unknown = []; // they stay claimed meanwhile, so that they do not come again
		let ran = false;
		for (let text; (text = await this.ask(CLAIM, arrayText(queues)));) {
			const run = new Run(json.parse<ClaimResponse>(text)[1], Infinity);
			const definition = this.#definitions.of(run);
			if (definition) await this.#run(run, definition);
			else unknown.push(run);
			ran ||= definition !== undefined;
		}
		for (const run of unknown) await this.#finish(run, PUT_OFF, [end]);
		return ran;
	}

	// A savepoint stands for the transaction of a handler with tx, and outlasts a failed query.
	async #run(run: Run, definition: InternalDefinition): Promise<void> {
		const { parse = (payload: unknown) => payload, aroundJob } = definition;
		const handler = handlerOf(definition);
		const job = new WorkerJob(run, this);
		const work = () => finished(handler.run(parse(run.payload), job, handler.tx && this.#db));
		const release = () => this.ask('RELEASE jobq_job');
		const undo = () => this.ask('ROLLBACK TO jobq_job').then(release);
		await this.ask('SAVEPOINT jobq_job');
		let result;
		try {
			result = await inBaseContext(() => insideJobMiddleware(aroundJob, run, job, work));
			if (run.stepError) throw run.stepError;
		} catch (error) {
			await (handler.tx && !(error instanceof LeaseEnded) ? undo() : release().catch(undo));
			await this.#report(run, run.stepError ?? checkedOutcome(run, error));
			return;
		}
		await release().catch(undo);
		await this.#finish(run, COMPLETE, [json.stringify(result) ?? null]);
	}

	async #report(run: Run, error: unknown): Promise<void> {
		if (error instanceof Snooze) {
			const coolDown = coolDownOf(run, error);
			if (coolDown) await this.call(coolDown);
			const reason = error.reason ? fit([error.reason]) : null;
			await this.#finish(run, RELEASE, [error.delay, reason]);
		} else if (!(error instanceof LeaseEnded)) {
			if (!(error instanceof RetryIn || error instanceof Discard)) this.errors.push(error);
			await this.#fail(run, error);
		}
	}

	// Like a worker, falls back to the queue's backoff if the server refuses the delay.
	async #fail(run: Run, error: unknown): Promise<void> {
		const definition = this.#definitions.of(run)!;
		const { retry, retryIn: delay } = retryPlan(definition, run, error, this.#log);
		const send = (retryIn: SqlValue) =>
			this.#finish(run, FAIL, [errorText(error), retryIn, `${retry}`]);
		await this.#writeNotes(run); // so that the rollback keeps them
		await this.ask('SAVEPOINT jobq_fail');
		try {
			await send(delay);
		} catch (refusal) {
			if (delay === null || !/^22/.test(sqlstate(refusal))) throw refusal;
			logRefusedDelay(run, refusal, this.#log);
			await this.ask('ROLLBACK TO jobq_fail');
			await send(null);
		}
		await this.ask('RELEASE jobq_fail');
	}
}

// Returns the errors of the handlers.
export async function runInline(
	db: Connection,
	definitions: InternalDefinition[],
	queues: string[],
	ahead: Interval = 0,
): Promise<unknown[]> {
	const inline = new Inline(db, definitions);
	await inline.ask('SAVEPOINT jobq_job').catch((cause) => {
		throw new TypeError(
			'runAll() requires a database URL or a connection with an open transaction',
			{ cause },
		);
	});
	await inline.ask('RELEASE jobq_job');
	await inline.ask('SELECT jobq.test_settle()::text');
	const end = await inline.ask(LATER, interval(ahead, 'ahead'));
	let before = await inline.ask(LATER, '0'); // the claims see all that was due by then
	await inline.runReady(queues, end);
	let due;
	do {
		// A rate that has allowed a start since the last claim has no time to tell.
		do due = await inline.ask(NEXT_DUE, arrayText(queues), before, end);
		while (await inline.runReady(queues, end));
		before = await inline.ask(SET_CLOCK, due ?? end);
		await inline.runReady(queues, end);
	} while (due);
	return inline.errors;
}
