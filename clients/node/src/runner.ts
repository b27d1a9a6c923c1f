// Runs the handlers of the claimed jobs, each in a slot of its queue, and reports how they end.

import { AsyncResource } from 'async_hooks';
import { setImmediate, setTimeout, clearTimeout } from 'timers';
import { retryPlan } from './backoff';
import { Chunk } from './chunk';
import type { Claims } from './claims';
import { errorText, fit } from './error-text';
import { finished, isPromise } from './finished';
import type { Handler, HandlerFunction, Handlers, Registration } from './handlers';
import type { AbortReason } from './job';
import type { Log, LogFields } from './log';
import { insideJobMiddleware } from './middleware';
import { coolDownOf } from './operations';
import { Snooze, Discard, RetryIn, checkedOutcome } from './outcomes';
import { WITH_PROCESS, NOT_BEGUN, type ProcessHandler } from './processes';
import type { Results } from './results';
import type { Run } from './run';
import type { Slots } from './slots';
import { traced } from './tracing';
import { ClosedPool, runInTransaction } from './transaction';
import { WorkerJob } from './worker-job';

const TIMED_OUT = 'timed out (exceeded the timeout set on the job or its queue)';
const NOT_RENEWED = 'its lease could not be renewed in time';
const FEW = 16; // so few jobs start before the next claim is sent
const MAX_WAIT = 200; // claimed jobs are released if no slot has become free within this time
const MAX_UNKNOWN = 100; // names of jobs without a handler that are logged
export const LONGEST_TIMER = 2 ** 31 - 1;
const COMMITTED = Symbol("completed in the handler's transaction");

export class Runner {
	running = new Set<Run>();
	stuck = new Set<Run>(); // handlers that still run long after their abort
	unknown = new Set<string>(); // names of jobs for which this worker has no handler
	lost = 0;
	stopping = false;
	partForStart = 0.1; // the part of its time that a job waits for a child process to start
	maxMemory?: number; // in bytes, for each child process
	claims!: Claims; // set by connect()
	results!: Results;
	#definitions;
	#log;
	#stuckAfter;
	#giveUp;
	#filling = false;

	// giveUp stops the worker with an error.
	constructor(
		definitions: Handlers,
		log: Log,
		stuckAfter: number,
		giveUp: (error: Error) => void,
	) {
		this.#definitions = definitions;
		this.#log = log;
		this.#stuckAfter = stuckAfter;
		this.#giveUp = giveUp;
	}

	connect(claims: Claims, results: Results): void {
		this.claims = claims;
		this.results = results;
	}

	definitionOf(run: Run): Registration | undefined {
		return this.#definitions.of(run);
	}

	// Jobs have been claimed. Of the jobs of one group lease, these are the first.
	receive(runs: Run[], size: number, now: number): void {
		const queues = new Set<Slots>();
		const later = runs.filter((run) => run.attempt > 1 || run.groupKey !== null);
		if (later.length > 0) this.#holdBack(later, now);
		for (const run of runs) {
			if (run.ended) continue;
			run.queue.add(run, size, now);
			queues.add(run.queue);
		}
		this.releaseWaiting([...queues].filter((slots) => slots.stale));
		const start = () => {
			for (const slots of queues) {
				if (this.stopping || slots.closed) this.releaseWaiting([slots]);
				else this.#fill(slots);
			}
		};
		// With more jobs, the server shall work on the next claim meanwhile.
		if (runs.length <= FEW) start();
		else setImmediate(start);
	}

	// Applies new concurrency limits to the jobs that are claimed but have not started.
	resized(queues: Slots[]): void {
		for (const slots of queues) {
			if (slots.closed) this.releaseWaiting([slots]);
			else this.#fill(slots);
		}
	}

	// Releases the jobs that would start beside a handler that has timed out, and is not stuck.
	// These are its retry and one job of its group. That stops an ordered group, but no other.
	#holdBack(runs: Run[], now: number): void {
		for (const old of this.running) {
			// The server can notice the timeout first.
			const early = Math.min((old.deadline - old.started) / 10, 1000);
			if (now < old.deadline - early || now >= old.deadline + this.#stuckAfter) continue;
			for (const run of runs) {
				const sameGroup = run.queueName === old.queueName && run.groupKey === old.groupKey;
				if (sameGroup && old.groupKey !== null) old.holdsBack ??= run.id;
				if (!run.ended && (run.id === old.id || run.id === old.holdsBack)) {
					this.#release(run, '1 s', 'a timed-out handler is still running');
				}
			}
		}
	}

	// Starts jobs in all free slots. A handler that ends at once does not call this again from
	// within.
	#fill(slots: Slots): void {
		if (this.#filling) return;
		this.#filling = true;
		const now = performance.now();
		for (const chunk of slots.gathering) this.#gather(slots, chunk);
		for (let run = slots.take(now); run; run = slots.take(now)) this.#start(run);
		this.#filling = false;
		this.claims.changed();
	}

	#start(run: Run): void {
		if (run.over) {
			this.#leave(run, false);
			return;
		}
		const definition = this.definitionOf(run);
		if (run.reason === 'cancelled' || !definition) {
			if (definition) this.results.fail(run, 'cancelled');
			else this.#releaseUnknown(run);
			this.#leave(run, false);
			return;
		}
		if (definition.handler.many) this.#openChunk(run, definition);
		else this.#begin(run, definition);
	}

	// The slot of the job gathers more jobs, for at most half of the time that the job has left.
	#openChunk(run: Run, definition: Registration): void {
		const chunk = new Chunk(definition, run, (one) => this.definitionOf(one));
		const wait = Math.min(chunk.handler.wait, (run.deadline - performance.now()) / 2);
		run.queue.gathering.add(chunk);
		chunk.timer = setTimeout(() => this.#runChunk(run.queue, chunk), wait);
		this.#gather(run.queue, chunk);
	}

	#gather(slots: Slots, chunk: Chunk): void {
		const definitionOf = (one: Run) => this.definitionOf(one);
		slots.offer((run) => {
			const taken = chunk.takes(run, definitionOf);
			if (taken) chunk.add(run, definitionOf);
			return taken;
		});
		if (chunk.room === 0) this.#runChunk(slots, chunk);
	}

	#runChunk(slots: Slots, chunk: Chunk): void {
		clearTimeout(chunk.timer);
		slots.gathering.delete(chunk);
		for (const run of chunk.close((one) => !one.over && one.reason === null)) {
			if (!run.over) this.results.fail(run, 'cancelled');
			run.ended = true;
			if (run.next) this.#release(run.next);
		}
		if (chunk.size === 0) this.#free(slots);
		for (const run of chunk.runs) this.#begin(run, this.definitionOf(run)!);
	}

	#begin(run: Run, definition: Registration): void {
		run.started = performance.now();
		this.running.add(run);
		let result;
		try {
			// What the handler puts into an AsyncLocalStorage stays with its job.
			result = new AsyncResource('jobq').runInAsyncScope(this.#call, this, run, definition);
			if (isPromise(result)) result = Promise.resolve(result);
		} catch (error) {
			this.#end(run, true, error);
			return;
		}
		if (result instanceof Promise) {
			this.#limitTime(run);
			result.then(
				(value) => this.#end(run, false, value),
				(error) => this.#end(run, true, error),
			);
		} else this.#end(run, false, result);
	}

	#call(run: Run, { parse, handler, aroundJob }: Registration): unknown {
		const job = new WorkerJob(run, this.results, this.maxMemory);
		const hasTx = Boolean(handler.tx);
		const begin = (handle: HandlerFunction) => {
			this.#checkMayBegin(run);
			const work = () => {
				const value = parse ? parse(run.payload) : run.payload;
				if (hasTx) return this.#callInTransaction(run, handler, value);
				return run.chunk ? run.chunk.join(run, value, job) : finished(handle(value, job));
			};
			return traced(job, () => insideJobMiddleware(aroundJob, run, job, work, hasTx));
		};
		const withProcess = (handler.run as ProcessHandler)[WITH_PROCESS];
		if (hasTx || !withProcess) return begin(handler.run);
		// No code of the application runs until the process is ready, so the job can go back.
		const patience = Math.max(run.deadline - run.started, 1) * this.partForStart;
		return withProcess(patience, job.signal, begin);
	}

	// Keeps a handler from beginning after its abort or its lease. If the process has been frozen,
	// the timers can come too late for that.
	#checkMayBegin(run: Run): void {
		if (run.reason !== null) throw new Error('the job was aborted before its handler started');
		if (run.timeLeft() > 0) return;
		this.#log.job('warn', run, 'was not started because its lease expired');
		throw new Snooze('0');
	}

	async #callInTransaction(
		run: Run,
		handler: Handler,
		value: unknown,
	): Promise<typeof COMMITTED> {
		if (run.follows) await this.results.flush(run); // a group's jobs must complete in order
		try {
			await runInTransaction(handler.tx!, run, this.results, (tx, transaction) => {
				this.#checkMayBegin(run);
				return finished(handler.run(value, new WorkerJob(run, transaction), tx));
			});
		} catch (error) {
			if (!(error instanceof ClosedPool)) throw error;
			this.#giveUp(error); // each further job would fail
			throw new Snooze('1 s', error.message);
		}
		return COMMITTED;
	}

	// The attempt has failed when its time is over, whatever the handler does.
	#limitTime(run: Run): void {
		if (run.deadline - run.started > LONGEST_TIMER) return;
		const left = Math.max(run.deadline - performance.now(), 0);
		run.timer = setTimeout(() => {
			if (run.over) return;
			run.abort('timeout');
			run.over = true;
			this.#logFailure(run, 'timed out', { err: new Error(`${run} timed out`) });
			const fail = () =>
				run.stepError ? this.#reportStepError(run) : this.results.fail(run, TIMED_OUT);
			if (run.locked) run.onUnlocked = fail;
			else fail();
		}, left);
	}

	#end(run: Run, failed: boolean, value: unknown): void {
		const { chunk } = run;
		if (chunk === null) {
			this.#leave(run, this.#conclude(run, failed, value));
			return;
		}
		chunk.ends.set(run, [failed, value]);
		chunk.hasArrived(run);
		if (chunk.ends.size < chunk.size) return;
		for (const lease of chunk.leases) this.#endLease(lease, chunk.ends);
		this.#free(run.queue);
	}

	// The jobs of a lease end in their order. Those after one that has not completed go back.
	#endLease(lease: Run[], ends: Chunk['ends']): void {
		let completed = true;
		for (const run of lease) {
			run.over ||= !completed;
			const wasCompleted = completed;
			completed = this.#conclude(run, ...ends.get(run)!);
			run.ended = true;
			if (wasCompleted && !completed && run.next) this.#release(run.next);
		}
		const last = lease[lease.length - 1];
		const { next, queue } = last;
		if (!completed || !next) return;
		if (this.#mayContinue(last)) queue.add(next, 0, performance.now());
		else this.#release(next);
	}

	// Whether the next job of the same group lease may start, after this one has completed.
	#mayContinue({ draining, queue, next }: Run): boolean {
		if (draining || this.stopping || queue.closed || queue.busy > queue.limit) return false;
		return next !== null && performance.now() <= next.followBy;
	}

	// Reports how a handler has ended. Returns whether its job has completed.
	#conclude(run: Run, failed: boolean, value: unknown): boolean {
		const now = performance.now();
		clearTimeout(run.timer);
		this.running.delete(run);
		if (run.reason !== null) this.stuck.delete(run);
		run.payload = null; // the outcome may have to wait for the server
		if (value === NOT_BEGUN && !run.over) {
			this.claims.uncount(run);
			this.results.release(run, '0', 'the handler process is still starting');
			return false;
		}
		run.queue.count(now, now - run.started);
		if (value === COMMITTED) this.settled(run);
		else if (run.over) this.claims.claimed.delete(run);
		else if (run.stepError) this.#reportStepError(run);
		else if (failed) this.#report(run, checkedOutcome(run, value));
		else this.results.complete(run, value);
		return value === COMMITTED || !(failed || run.over || run.stepError);
	}

	#reportStepError(run: Run): void {
		const text = errorText(run.stepError);
		this.#logFailure(run, text, { err: run.stepError });
		this.results.fail(run, text, { retry: false });
	}

	#report(run: Run, error: unknown): void {
		const deliberate = error instanceof RetryIn || error instanceof Discard;
		if (error instanceof Snooze) {
			const reason = error.reason ? fit([error.reason]) : null;
			this.results.release(run, error.delay, reason, coolDownOf(run, error));
			if (run.queue.cooling > 0) this.releaseWaiting([run.queue]);
		} else if (run.reason === 'cancelled') {
			this.results.fail(run, 'cancelled');
		} else if (run.reason === 'stop') {
			this.results.release(run, '0', 'the worker has stopped');
		} else if (run.presumedLost && !deliberate) {
			this.results.release(run, '0', NOT_RENEWED);
		} else {
			const text = errorText(error);
			this.#logFailure(run, text, deliberate ? {} : { err: error });
			this.results.fail(run, text, retryPlan(this.definitionOf(run)!, run, error, this.#log));
		}
	}

	#logFailure(run: Run, text: string, fields: LogFields): void {
		const failed = `failed on attempt ${run.attempt} of ${run.maxAttempts}`;
		this.#log.job('warn', run, `${failed}: ${text.split('\n', 1)[0]}`, fields);
	}

	// The slot goes to the next job of the same group lease, or becomes free.
	#leave(run: Run, completed: boolean): void {
		run.ended = true;
		if (run.next) {
			if (completed && this.#mayContinue(run)) {
				this.#start(run.next);
				return;
			}
			this.#release(run.next);
		}
		this.#free(run.queue);
	}

	#free(slots: Slots): void {
		slots.busy--;
		this.#fill(slots);
	}

	// The server knows how the job has ended.
	settled(run: Run): void {
		this.claims.claimed.delete(run);
		if (this.stopping || this.claims.claimed.size === 0) this.claims.changed();
	}

	caughtUp() {
		this.claims.changed();
	}

	// Aborts the handlers whose leases have run out by the local clock.
	expire(now: number): void {
		for (const run of this.running) {
			if (now <= run.expires || now >= run.deadline) continue;
			if (run.reason !== null || run.over) continue;
			this.#log.job('warn', run, `was aborted because ${NOT_RENEWED}`);
			run.presumeLost();
		}
	}

	// The server has reported that the lease is lost, so the handler's outcome will be ignored.
	lose(run: Run): void {
		this.claims.claimed.delete(run);
		if (run.over) return;
		if (performance.now() >= run.deadline) {
			this.#log.job('warn', run, 'timed out'); // and the server has noticed it first
			run.abort('timeout');
		} else {
			this.lost++;
			this.#log.job(
				'warn',
				run,
				'lost its lease, so its result is discarded. Was the event loop blocked, or the ' +
					'database unreachable?',
			);
			run.abort('lost');
		}
		run.over = true;
	}

	// Jobs of a name that no handler is for wait for another worker, perhaps one of a newer
	// version.
	#releaseUnknown(run: Run): void {
		const name = run.name ?? '';
		if (!this.unknown.has(name) && this.unknown.size < MAX_UNKNOWN) {
			this.unknown.add(name);
			const reason = `no handler for jobs named "${name}"`;
			this.#log.job(
				'warn',
				run,
				`was released for other workers: ${reason}. Check the job name, or register a ` +
					'handler with worker.handle()',
			);
		}
		this.results.releaseUnknown(run);
	}

	// Releases a job that has not started. The later jobs of its group lease go back with it. If
	// the job before them has failed, they have gone back already, and the release changes nothing.
	#release(run: Run, delay = '0', reason: string | null = null): void {
		run.ended = true;
		run.over = true;
		this.results.release(run, delay, reason);
		for (let rest = run.next; rest; rest = rest.next) this.claims.claimed.delete(rest);
	}

	// Releases all jobs that have not started.
	releaseWaiting(queues: Slots[]): void {
		for (const slots of queues) {
			for (const run of slots.takeAll()) this.#release(run);
			if (!this.stopping && !slots.closed) continue;
			for (const chunk of slots.gathering) {
				clearTimeout(chunk.timer);
				for (const [run] of chunk.leases) this.#release(run);
				slots.busy--;
			}
			slots.gathering.clear();
		}
	}

	// Slow jobs occupy all slots: what waits behind them is for other workers.
	releaseOverdue(queues: Slots[], now: number): void {
		const overdue = (slots: Slots) => slots.waiting > 0 && now - slots.lastStart > MAX_WAIT;
		this.releaseWaiting(queues.filter(overdue));
	}

	// Logs handlers that were aborted before this time and still run. Returns a queue whose slots
	// they all have, or undefined.
	findStuck(before: number): Slots | undefined {
		let full;
		const counts = new Map<Slots, number>();
		const isStuck = (run: Run) =>
			run.abortedAt <= before && run.reason !== 'stop' && !run.presumedLost;
		const chunks = new Map<Chunk | null, boolean>(); // whether all jobs of each are
		for (const run of this.running) {
			if (!isStuck(run)) continue;
			const hasSlot = !chunks.has(run.chunk);
			if (run.chunk && hasSlot) chunks.set(run.chunk, run.chunk.runs.every(isStuck));
			if (chunks.get(run.chunk) === false) continue;
			if (!this.stuck.has(run)) {
				const why = `its handler did not stop when aborted (${run.reason})`;
				this.#log.job('error', run, `is stuck: ${why}`);
			}
			this.stuck.add(run);
			if (!hasSlot) continue;
			counts.set(run.queue, (counts.get(run.queue) ?? 0) + 1);
			if (counts.get(run.queue) === run.queue.limit) full = run.queue;
		}
		return full;
	}

	abort(reason: AbortReason): void {
		for (const run of this.running) run.abort(reason);
	}

	// Gives up the handlers that do not stop. Returns when the server has their jobs back.
	async releaseRunning() {
		const runs = [...this.running].filter((run) => !run.over);
		for (const run of runs) {
			run.over = true;
			const seconds = Math.round(run.lease / 1000);
			this.#log.job(
				'error',
				run,
				`did not stop before shutdown and will run again in ${seconds} s`,
			);
		}
		if (runs.length > 0) await this.results.releaseRunning(runs);
	}
}
