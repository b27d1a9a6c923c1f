// The worker's second connection, which sends outcomes and every other write for its jobs.
//
// Operations wait in one queue. Each round takes all of them, and sends one statement per action.
// An idle worker therefore writes immediately, and a busy one in large batches. If a statement
// fails because of one job, the batch is bisected so that the other jobs are unaffected.

import { setImmediate } from 'timers';
import { logRefusedDelay } from './backoff';
import { sleep, type Connection } from './connection';
import { inBaseContext } from './context';
import { arrayText, type SqlValue } from './database';
import { fit, reasonOf } from './error-text';
import {
	faultOf,
	UNAVAILABLE,
	LOCKED,
	INTERRUPTED,
	REJECTED,
	type Fault,
	type QueryError,
} from './faults';
import * as json from './json';
import type { Log, LogLevel } from './log';
import { Notes, splitNote, inSmallBatches, type Note } from './notes';
import {
	ACTIONS,
	OUTCOMES,
	SAVES,
	sendBatch,
	type Action,
	type ActionData,
	type Operation,
	type OperationResponse,
	type ResponseRow,
} from './operations';
import { LeaseEnded } from './outcomes';
import { Postponed, FIRST_TRY, NO_WAIT, type PostponedLease } from './postponed';
import type { Run } from './run';
import type { Parameter } from './statement';
import type { JobWriter } from './worker-job';

const DEADLINE = 30000;
const MAX_LAG = 1000; // claims stop while an operation has been waiting longer than this
const MAX_UNSENT = 10000; // and above this many outcomes, including postponed ones
const MAX_INTERRUPTIONS = 5; // per operation; outcomes are retried without limit
const PROGRESS_WAIT = 100; // lock timeout: the handler's transaction may be finishing the job
const UNKNOWN_GAP = 1; // spaces out jobs without a handler, so that they don't swamp the worker

const NO_ROW: Partial<ResponseRow> = [];

const RELEASE_RUNNING = `SELECT set_config('lock_timeout', $5::text, true), (SELECT count(*)::text
	FROM unnest($1::text::bigint[], $2::text::bigint[], $3::text::interval[]) x (job, token, delay),
		jobq.release_many(ARRAY[job], ARRAY[token], delay, $4::text))`;

const toAscii = (text: string) =>
	text.replace(/[^\0-\x7f]/gu, (character) => `\\u{${character.codePointAt(0)!.toString(16)}}`);

interface ResultsListener {
	// The job's outcome was recorded, or never can be.
	settled(run: Run): void;
	// isBehind may have become false.
	caughtUp(): void;
}

export class Results implements JobWriter {
	#connection;
	#log;
	#runner;
	#queue: Operation[] = []; // the operations for the next round
	#queuedAt = Infinity; // when the oldest of them was added
	#roundQueuedAt = Infinity; // the same for the round in progress
	#unsent = 0; // outcomes that the server has not acknowledged
	#due: PostponedLease[] = []; // postponed leases that are ready for another try
	#postponed = new Postponed((lease) => {
		this.#due.push(lease);
		this.#wake();
	});
	#notes;
	#sending = false;
	#closed = false;
	#unknownDue = 0; // when the last job without a handler comes back

	constructor(connection: Connection, log: Log, runner: ResultsListener) {
		this.#connection = connection;
		this.#log = log;
		this.#runner = runner;
		this.#notes = new Notes(log, () => this.#wake());
	}

	// Whether the worker must stop claiming. Every unrecorded job would run again after a crash.
	get isBehind() {
		const oldest = Math.min(this.#queuedAt, this.#roundQueuedAt);
		return performance.now() - oldest > MAX_LAG || this.#unsent > MAX_UNSENT;
	}

	// The work is done, so a result without a JSON form is no reason to do it again.
	encode(run: Run, value: unknown): SqlValue {
		try {
			return value === undefined ? null : (json.stringify(value) ?? null);
		} catch (error) {
			const { message } = error as Error;
			this.#log.job(
				'error',
				run,
				`completed, but its result could not be stored: ${message}`,
			);
			return null;
		}
	}

	complete(run: Run, value: unknown): void {
		this.#addOutcome({ action: 'complete', run, result: this.encode(run, value) });
	}

	fail(
		run: Run,
		error: string,
		{ retryIn = null, retry = true }: Partial<ActionData['fail']> = {},
	): void {
		this.#addOutcome({ action: 'fail', run, error, retryIn, retry });
	}

	release(
		run: Run,
		delay: string,
		reason: SqlValue,
		coolDown: Operation<'coolDown'> | null = null,
	): void {
		if (coolDown) this.#add(coolDown);
		if (coolDown?.groupKey === '') {
			run.queue.cooling++;
			run.queue.stale = true;
		}
		this.#addOutcome({ action: 'release', run, delay, reason });
	}

	// Releases a job for which the worker has no handler. The server adds a delay of its own.
	releaseUnknown(run: Run): void {
		const now = performance.now();
		this.#unknownDue = Math.max(this.#unknownDue, now) + UNKNOWN_GAP;
		const delay = `${Math.round(this.#unknownDue - now)} ms`;
		this.#addOutcome({ action: 'releaseUnknown', run, delay });
	}

	// Sends an operation for a running handler. Returns its { status, payload } once it has
	// committed. Throws LeaseEnded if the lease is lost, and otherwise the server's error.
	async call(operation: Operation): Promise<OperationResponse> {
		const { action, run } = operation;
		if (run.over) throw new LeaseEnded(run.reason);
		this.#addNotes(run, { withProgress: !SAVES.has(action) });
		try {
			return await this.#request(operation);
		} catch (error) {
			if ((error as QueryError).code !== 'JQ001') throw error;
			run.over = true;
			run.abort('lost');
			throw new LeaseEnded('lost');
		}
	}

	// Waits until the server has all earlier operations of the job's lease.
	flush(run: Run): Promise<unknown> {
		return this.#request({ action: 'flush', run });
	}

	// Sends the job's notes before its handler's transaction locks it. The handler may have locked
	// it already, for example by replacing its own key, so this returns the notes that were
	// postponed. The transaction has to write those itself.
	handOver(run: Run): Promise<Note[]> {
		this.#addNotes(run, { withProgress: true });
		return this.#request({ action: 'handOver', run });
	}

	// The job waits for a signal, so there is nothing to send about this attempt.
	suspended(run: Run): void {
		run.over = true;
	}

	// The run has buffered a log line, a cost or a progress value.
	noted(run: Run): void {
		this.#notes.add(run);
	}

	#request<Response>(operation: Operation): Promise<Response> {
		return new Promise((resolve, reject) => {
			this.#add({ ...operation, reply: { resolve, reject } });
		});
	}

	#addOutcome(operation: Operation): void {
		if (operation.run.notes) this.#addNotes(operation.run, { withProgress: true });
		this.#unsent++;
		this.#add(operation);
	}

	#addNotes(run: Run, { withProgress }: { withProgress: boolean }): void {
		for (const operation of this.#notes.take(run, withProgress)) this.#add(operation);
	}

	#add(operation: Operation): void {
		if (this.#queue.push(operation) > 1) return;
		this.#queuedAt = performance.now();
		this.#wake();
	}

	#wake() {
		if (this.#sending) return;
		this.#sending = true;
		// Operations from the same turn of the event loop share a round.
		inBaseContext(() => setImmediate(() => void this.#round()));
	}

	async #round() {
		for (const note of this.#notes.takeDue((run) => this.#postponed.has(run))) this.#add(note);
		const operations = this.#queue;
		this.#queue = [];
		this.#roundQueuedAt = this.#queuedAt;
		this.#queuedAt = Infinity;
		await this.#sendAll(operations, FIRST_TRY);
		if (this.isBehind) this.#runner.caughtUp();
		this.#roundQueuedAt = Infinity;

		const lease = this.#due.shift();
		if (lease) await this.#postponed.resend(lease, (some, wait) => this.#sendAll(some, wait));
		this.#sending = false;
		if (this.#queue.length > 0 || this.#due.length > 0 || this.#notes.isDue) this.#wake();
	}

	// wait is the lock timeout in milliseconds, or FIRST_TRY.
	async #sendAll(operations: Operation[], wait: number): Promise<void> {
		const byAction: Partial<Record<Action, Operation[]>> = {};
		for (const operation of operations) (byAction[operation.action] ??= []).push(operation);
		for (const action of Object.keys(ACTIONS) as Action[]) {
			const batch = byAction[action];
			if (batch === undefined) continue;
			if (action === 'handOver') {
				for (const { run, reply } of batch) reply?.resolve(this.#postponed.takeNotes(run));
			} else if (action === 'note') {
				for (const some of inSmallBatches(batch as Note[])) await this.#send(some, wait);
			} else await this.#send(batch, wait);
		}
	}

	// Sends operations that have the same action, until each is finished or postponed.
	async #send(operations: Operation[], wait: number): Promise<void> {
		const batch = this.#sendable(operations);
		if (batch.length === 0) return;
		let rows;
		try {
			rows = batch[0].action === 'flush' ? [] : await this.#query(batch, wait);
		} catch (error) {
			await this.#recover(batch, error as QueryError, wait);
			return;
		}
		const rowAt = new Map(rows.map((row) => [Number(row[0]) - 1, row]));
		// Jobs whose results were too large, and later jobs of their groups.
		const again: Operation[] = [];
		batch.forEach((operation, position) => {
			const row = rowAt.get(position) ?? NO_ROW;
			if (row[1] === 'result_too_large' && operation.action === 'complete') {
				this.#dropResult(operation, "it is larger than the queue's max_payload_bytes");
				again.push(operation);
			} else if (row[1] === 'out_of_order' && again.length > 0) again.push(operation);
			else this.#succeeded(operation, row[1], row[2]);
		});
		if (again.length > 0) await this.#send(again, wait);
	}

	// Returns the operations that can be sent now. The others must stay behind a postponed
	// operation of their lease, so they are postponed too.
	#sendable(operations: Operation[]): Operation[] {
		const { action } = operations[0];
		if (this.#postponed.isEmpty || action === 'progress' || action === 'coolDown') {
			return operations;
		}
		const sendable = [];
		for (const operation of operations) {
			if (this.#postponed.has(operation.run)) this.#postpone(operation);
			else sendable.push(operation);
		}
		return sendable;
	}

	#postpone(operation: Operation): void {
		const { action, run, reply } = operation;
		// An aborted handler's suspension would only hold up its outcome.
		const isAbandoned = run.reason !== null && (action === 'suspend' || action === 'await');
		if (reply && (run.over || isAbandoned)) reply.reject(new LeaseEnded(run.reason));
		else this.#postponed.add(operation);
	}

	// Runs the batch's statement, and retries it while the server is unavailable.
	async #query(batch: Operation[], wait: number): Promise<ResponseRow[]> {
		const query = (text: string, values: Parameter[]) =>
			this.#connection.query(text, values, DEADLINE);
		const longest = batch[0].action === 'progress' ? PROGRESS_WAIT : Infinity;
		for (;;) {
			try {
				const lockTimeout = Math.min(this.#postponed.lockTimeout(wait), longest);
				return await sendBatch(query, batch, lockTimeout);
			} catch (caught) {
				const error = caught as QueryError;
				if (faultOf(error) !== UNAVAILABLE || this.#closed) throw error;
				if (!error.disconnected) await sleep(this.#connection.failed(error));
			}
		}
	}

	// Bisects a failed batch. The operation at fault is then postponed, repaired or given up.
	async #recover(batch: Operation[], error: QueryError, wait: number): Promise<void> {
		if (this.#closed) {
			for (const operation of batch) this.#failed(operation, error);
			return;
		}
		this.#connection.problem = null; // the server has responded
		const fault = faultOf(error);
		if (fault === LOCKED) this.#postponed.lockedAt = performance.now();
		if (batch.length > 1) {
			const half = batch.length >> 1;
			await this.#send(batch.slice(0, half), fault === LOCKED ? NO_WAIT : wait);
			await this.#send(batch.slice(half), fault === LOCKED ? NO_WAIT : wait);
			return;
		}
		const [operation] = batch;
		if (this.#shouldRetry(operation, fault)) {
			this.#postpone(operation);
			return;
		}
		const replacements = fault === REJECTED ? this.#repair(operation, error) : [];
		if (replacements.length === 0) this.#failed(operation, error);
		for (const replacement of replacements) await this.#send([replacement], wait);
	}

	#shouldRetry(operation: Operation, fault: Fault): boolean {
		if (operation.action === 'progress') return false;
		if (fault !== INTERRUPTED) return fault === LOCKED;
		operation.interruptions = (operation.interruptions ?? 0) + 1;
		return OUTCOMES.has(operation.action) || operation.interruptions < MAX_INTERRUPTIONS;
	}

	// Returns operations to send in place of a rejected one, without the part that the server may
	// have objected to. Returns none if there is nothing left to remove.
	#repair(operation: Operation, error: QueryError): Operation[] {
		const { action, run } = operation;
		const isBadData = error.code?.startsWith('22');
		if (action === 'note' && error.code !== 'JQ001') return splitNote(operation);
		if (action === 'complete' && operation.result !== null) {
			this.#dropResult(operation, reasonOf(error));
			return [operation];
		}
		if (action === 'fail' && isBadData) {
			// The database's encoding may lack a character.
			const ascii = toAscii(operation.error);
			if (ascii !== operation.error) return [{ ...operation, error: fit([ascii]) }];
			if (operation.retryIn === null) return [];
			logRefusedDelay(run, error, this.#log);
			return [{ ...operation, retryIn: null }];
		}
		if (action === 'release' && isBadData) {
			if (operation.reason !== null) return [{ ...operation, reason: null }];
			const text = fit([reasonOf(error)]);
			return [{ action: 'fail', run, error: text, retryIn: null, retry: true }];
		}
		return [];
	}

	#dropResult(operation: Operation<'complete'>, reason: string): void {
		this.#log.job(
			'error',
			operation.run,
			`completed, but its result could not be stored: ${reason}`,
		);
		operation.result = null;
	}

	// The server has run the operation.
	#succeeded(operation: Operation, status?: SqlValue, payload?: SqlValue): void {
		const { run, reply } = operation;
		if (reply) reply.resolve({ status, payload });
		else if (status === 'dead' || status === 'blocked') {
			const waits =
				status === 'blocked'
					? `; group ${run.groupKey} is blocked until you call unblockGroup()`
					: '';
			this.#log.job('error', run, `failed permanently and is now dead${waits}`);
		} else if ((status === 'lost' || status === 'out_of_order') && !run.over) {
			this.#log.job(
				'warn',
				run,
				'lost its lease, so its result is discarded. Was the event loop blocked, or the ' +
					'database unreachable?',
			);
		}
		this.#finished(operation);
	}

	// The operation will never succeed. A lost lease is reported by the heartbeat or the outcome.
	#failed(operation: Operation, error: QueryError): void {
		const { action, run, reply } = operation;
		const log = (level: LogLevel, text: string) =>
			this.#log.job(level, run, `${text}: ${reasonOf(error)}`);
		if (reply) reply.reject(error);
		else if (OUTCOMES.has(action)) log('error', 'finished, but its outcome was not recorded');
		else if (action === 'coolDown') log('error', 'could not start its cool-down');
		else if (error.code !== 'JQ001' && !this.#closed) {
			if (action === 'progress') log('info', 'could not store its progress');
			else if ('lines' in operation) log('error', 'could not store some log lines');
			else log('error', 'could not store its cost');
		}
		this.#finished(operation);
	}

	#finished(operation: Operation): void {
		const { action, run } = operation;
		if (OUTCOMES.has(action)) {
			if (this.#unsent-- > MAX_UNSENT) this.#runner.caughtUp();
			this.#runner.settled(run);
		} else if (action === 'coolDown' && operation.groupKey === '') run.queue.cooling--;
	}

	// Releases jobs whose handlers do not stop, so that the end of the worker is no crash. Each
	// waits for the length of its lease, so that it does not start beside its old run. If the
	// transaction of a handler has locked its job, the others are released one by one.
	async releaseRunning(runs: Run[], lockTimeout = '1s'): Promise<void> {
		const values = [
			arrayText(runs.map((run) => run.id)),
			arrayText(runs.map((run) => run.token)),
			arrayText(runs.map((run) => `${run.lease} ms`)),
			'the worker shut down while the handler was still running',
			lockTimeout,
		];
		try {
			await this.#connection.query(RELEASE_RUNNING, values, DEADLINE);
		} catch (error) {
			if ((error as QueryError).disconnected || runs.length === 1) {
				const left =
					`could not release ${runs.length} jobs, so they stay active until their ` +
					'leases expire';
				this.#log.write('error', `${left}: ${reasonOf(error)}`);
			} else for (const run of runs) await this.releaseRunning([run], '1ms');
		}
	}

	// Gives up what could not be sent.
	close() {
		this.#closed = true;
		this.#notes.close();
	}
}
