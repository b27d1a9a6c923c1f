// Runs the handlers of the claimed jobs, each in a slot of its queue, and reports how they end.

import { AsyncResource } from 'async_hooks';
import { setImmediate, setTimeout, clearTimeout } from 'timers';
import { planRetry } from './backoff';
import { JobChunk } from './chunk';
import type { Claimer } from './claims';
import { errorText, joinTruncated } from './error-text';
import { resolveResult, isPromise } from './resolve-result';
import type { Handler, HandlerFunction, HandlerRegistry, Registration } from './handlers';
import type { AbortReason } from './job';
import type { WorkerLog, LogFields } from './log';
import { runJobMiddleware } from './middleware';
import { coolDownOperation } from './operations';
import { Snooze, Discard, RetryIn, validateOutcome } from './outcomes';
import { WITH_PROCESS, NOT_STARTED, type ProcessHandler } from './processes';
import type { ResultWriter } from './results';
import type { JobRun } from './run';
import type { QueueSlots } from './slots';
import { withJobSpan } from './tracing';
import { PoolClosedError, runInTransaction } from './transaction';
import { WorkerJob } from './worker-job';

const TIMEOUT_MESSAGE = 'timed out (exceeded the timeout set on the job or its queue)';
const LEASE_NOT_RENEWED = 'its lease could not be renewed in time';
const MAX_IMMEDIATE_STARTS = 16; // so few jobs start before the next claim is sent
const MAX_SLOT_WAIT_MS = 200; // claimed jobs are released if no slot has become free within this time
const MAX_UNHANDLED_NAMES = 100; // names of jobs without a handler that are logged
export const MAX_TIMER_MS = 2 ** 31 - 1;
const COMMITTED = Symbol("completed in the handler's transaction");

export class JobRunner {
	running = new Set<JobRun>();
	stuck = new Set<JobRun>(); // handlers that still run long after their abort
	unhandledNames = new Set<string>(); // names of jobs for which this worker has no handler
	lostLeases = 0;
	stopping = false;
	startTimeoutFraction = 0.1; // the part of its time that a job waits for a child process to start
	maxMemory?: number; // in bytes, for each child process
	claimer!: Claimer; // set by connect()
	results!: ResultWriter;
	#definitions;
	#log;
	#stuckAfter;
	#stopWorker;
	#filling = false;

	// giveUp stops the worker with an error.
	constructor(
		definitions: HandlerRegistry,
		log: WorkerLog,
		stuckAfter: number,
		stopWorker: (error: Error) => void,
	) {
		this.#definitions = definitions;
		this.#log = log;
		this.#stuckAfter = stuckAfter;
		this.#stopWorker = stopWorker;
	}

	connect(claimer: Claimer, results: ResultWriter): void {
		this.claimer = claimer;
		this.results = results;
	}

	findDefinition(run: JobRun): Registration | undefined {
		return this.#definitions.forJob(run);
	}

	// Jobs have been claimed. Of the jobs of one group lease, these are the first.
	accept(runs: JobRun[], size: number, now: number): void {
		const queues = new Set<QueueSlots>();
		const candidates = runs.filter((run) => run.attempt > 1 || run.groupKey !== null);
		if (candidates.length > 0) this.#deferBehindTimedOut(candidates, now);
		for (const run of runs) {
			if (run.finished) continue;
			run.queue.add(run, size, now);
			queues.add(run.queue);
		}
		this.releaseWaiting([...queues].filter((slots) => slots.claimIsStale));
		const start = () => {
			for (const slots of queues) {
				if (this.stopping || slots.closed) this.releaseWaiting([slots]);
				else this.#fillSlots(slots);
			}
		};
		// With more jobs, the server shall work on the next claim meanwhile.
		if (runs.length <= MAX_IMMEDIATE_STARTS) start();
		else setImmediate(start);
	}

	// Applies new concurrency limits to the jobs that are claimed but have not started.
	onQueuesResized(queues: QueueSlots[]): void {
		for (const slots of queues) {
			if (slots.closed) this.releaseWaiting([slots]);
			else this.#fillSlots(slots);
		}
	}

	// Releases the jobs that would start beside a handler that has timed out, and is not stuck.
	// These are its retry and one job of its group. That stops an ordered group, but no other.
	#deferBehindTimedOut(runs: JobRun[], now: number): void {
		for (const timedOut of this.running) {
			// The server can notice the timeout first.
			const margin = Math.min((timedOut.deadline - timedOut.startedAt) / 10, 1000);
			if (now < timedOut.deadline - margin || now >= timedOut.deadline + this.#stuckAfter)
				continue;
			for (const run of runs) {
				const sameGroup =
					run.queueName === timedOut.queueName && run.groupKey === timedOut.groupKey;
				if (sameGroup && timedOut.groupKey !== null) timedOut.blockedJobId ??= run.id;
				if (!run.finished && (run.id === timedOut.id || run.id === timedOut.blockedJobId)) {
					this.#release(run, '1 s', 'a timed-out handler is still running');
				}
			}
		}
	}

	// Starts jobs in all free slots. A handler that ends at once does not call this again from
	// within.
	#fillSlots(slots: QueueSlots): void {
		if (this.#filling) return;
		this.#filling = true;
		const now = performance.now();
		for (const chunk of slots.openChunks) this.#fillChunk(slots, chunk);
		for (let run = slots.take(now); run; run = slots.take(now)) this.#start(run);
		this.#filling = false;
		this.claimer.wake();
	}

	#start(run: JobRun): void {
		if (run.leaseGone) {
			this.#advanceSlot(run, false);
			return;
		}
		const definition = this.findDefinition(run);
		if (run.abortReason === 'cancelled' || !definition) {
			if (definition) this.results.fail(run, 'cancelled');
			else this.#releaseUnhandled(run);
			this.#advanceSlot(run, false);
			return;
		}
		if (definition.handler.bulk) this.#openChunk(run, definition);
		else this.#startHandler(run, definition);
	}

	// The slot of the job gathers more jobs, for at most half of the time that the job has left.
	#openChunk(run: JobRun, definition: Registration): void {
		const chunk = new JobChunk(definition, run, (member) => this.findDefinition(member));
		const wait = Math.min(chunk.handler.wait, (run.deadline - performance.now()) / 2);
		run.queue.openChunks.add(chunk);
		chunk.timer = setTimeout(() => this.#runChunk(run.queue, chunk), wait);
		this.#fillChunk(run.queue, chunk);
	}

	#fillChunk(slots: QueueSlots, chunk: JobChunk): void {
		const findDefinition = (member: JobRun) => this.findDefinition(member);
		slots.takeMatching((run) => {
			const accepted = chunk.accepts(run, findDefinition);
			if (accepted) chunk.add(run, findDefinition);
			return accepted;
		});
		if (chunk.capacity === 0) this.#runChunk(slots, chunk);
	}

	#runChunk(slots: QueueSlots, chunk: JobChunk): void {
		clearTimeout(chunk.timer);
		slots.openChunks.delete(chunk);
		for (const run of chunk.close(
			(member) => !member.leaseGone && member.abortReason === null,
		)) {
			if (!run.leaseGone) this.results.fail(run, 'cancelled');
			run.finished = true;
			if (run.nextInGroup) this.#release(run.nextInGroup);
		}
		if (chunk.size === 0) this.#freeSlot(slots);
		for (const run of chunk.runs) this.#startHandler(run, this.findDefinition(run)!);
	}

	#startHandler(run: JobRun, definition: Registration): void {
		run.startedAt = performance.now();
		this.running.add(run);
		let result;
		try {
			// What the handler puts into an AsyncLocalStorage stays with its job.
			result = new AsyncResource('jobq').runInAsyncScope(
				this.#callHandler,
				this,
				run,
				definition,
			);
			if (isPromise(result)) result = Promise.resolve(result);
		} catch (error) {
			this.#onHandlerSettled(run, true, error);
			return;
		}
		if (result instanceof Promise) {
			this.#startTimeoutTimer(run);
			result.then(
				(value) => this.#onHandlerSettled(run, false, value),
				(error) => this.#onHandlerSettled(run, true, error),
			);
		} else this.#onHandlerSettled(run, false, result);
	}

	#callHandler(run: JobRun, { parse, handler, aroundJob }: Registration): unknown {
		const job = new WorkerJob(run, this.results, this.maxMemory);
		const hasTx = Boolean(handler.tx);
		const invoke = (handle: HandlerFunction) => {
			this.#checkCanStart(run);
			const work = () => {
				const value = parse ? parse(run.payload) : run.payload;
				if (hasTx) return this.#callInTransaction(run, handler, value);
				return run.chunk
					? run.chunk.join(run, value, job)
					: resolveResult(handle(value, job));
			};
			return withJobSpan(job, () => runJobMiddleware(aroundJob, run, job, work, hasTx));
		};
		const withProcess = (handler.run as ProcessHandler)[WITH_PROCESS];
		if (hasTx || !withProcess) return invoke(handler.run);
		// No code of the application runs until the process is ready, so the job can go back.
		const startTimeout = Math.max(run.deadline - run.startedAt, 1) * this.startTimeoutFraction;
		return withProcess(startTimeout, job.signal, invoke);
	}

	// Keeps a handler from beginning after its abort or its lease. If the process has been frozen,
	// the timers can come too late for that.
	#checkCanStart(run: JobRun): void {
		if (run.abortReason !== null)
			throw new Error('the job was aborted before its handler started');
		if (run.timeLeft() > 0) return;
		this.#log.job('warn', run, 'was not started because its lease expired');
		throw new Snooze('0');
	}

	async #callInTransaction(
		run: JobRun,
		handler: Handler,
		value: unknown,
	): Promise<typeof COMMITTED> {
		if (run.hasPredecessor) await this.results.flush(run); // a group's jobs must complete in order
		try {
			await runInTransaction(handler.tx!, run, this.results, (tx, transaction) => {
				this.#checkCanStart(run);
				return resolveResult(handler.run(value, new WorkerJob(run, transaction), tx));
			});
		} catch (error) {
			if (!(error instanceof PoolClosedError)) throw error;
			this.#stopWorker(error); // each further job would fail
			throw new Snooze('1 s', error.message);
		}
		return COMMITTED;
	}

	// The attempt has failed when its time is over, whatever the handler does.
	#startTimeoutTimer(run: JobRun): void {
		if (run.deadline - run.startedAt > MAX_TIMER_MS) return;
		const remaining = Math.max(run.deadline - performance.now(), 0);
		run.timeoutTimer = setTimeout(() => {
			if (run.leaseGone) return;
			run.abort('timeout');
			run.leaseGone = true;
			this.#logFailure(run, 'timed out', { err: new Error(`${run} timed out`) });
			const fail = () =>
				run.stepError
					? this.#reportStepError(run)
					: this.results.fail(run, TIMEOUT_MESSAGE);
			if (run.lockedByTx) run.onUnlocked = fail;
			else fail();
		}, remaining);
	}

	#onHandlerSettled(run: JobRun, failed: boolean, value: unknown): void {
		const { chunk } = run;
		if (chunk === null) {
			this.#advanceSlot(run, this.#recordOutcome(run, failed, value));
			return;
		}
		chunk.outcomes.set(run, [failed, value]);
		chunk.markArrived(run);
		if (chunk.outcomes.size < chunk.size) return;
		for (const lease of chunk.leases) this.#finishChunkLease(lease, chunk.outcomes);
		this.#freeSlot(run.queue);
	}

	// The jobs of a lease end in their order. Those after one that has not completed go back.
	#finishChunkLease(lease: JobRun[], outcomes: JobChunk['outcomes']): void {
		let completed = true;
		for (const run of lease) {
			run.leaseGone ||= !completed;
			const wasCompleted = completed;
			completed = this.#recordOutcome(run, ...outcomes.get(run)!);
			run.finished = true;
			if (wasCompleted && !completed && run.nextInGroup) this.#release(run.nextInGroup);
		}
		const last = lease[lease.length - 1];
		const { nextInGroup: next, queue } = last;
		if (!completed || !next) return;
		if (this.#canContinueGroup(last)) queue.add(next, 0, performance.now());
		else this.#release(next);
	}

	// Whether the next job of the same group lease may start, after this one has completed.
	#canContinueGroup({ draining, queue, nextInGroup: next }: JobRun): boolean {
		if (draining || this.stopping || queue.closed || queue.busy > queue.limit) return false;
		return next !== null && performance.now() <= next.groupStartDeadline;
	}

	// Reports how a handler has ended. Returns whether its job has completed.
	#recordOutcome(run: JobRun, failed: boolean, value: unknown): boolean {
		const now = performance.now();
		clearTimeout(run.timeoutTimer);
		this.running.delete(run);
		if (run.abortReason !== null) this.stuck.delete(run);
		run.payload = null; // the outcome may have to wait for the server
		if (value === NOT_STARTED && !run.leaseGone) {
			this.claimer.discountJobs(run);
			this.results.release(run, '0', 'the handler process is still starting');
			return false;
		}
		run.queue.recordRunTime(now, now - run.startedAt);
		if (value === COMMITTED) this.onRecorded(run);
		else if (run.leaseGone) this.claimer.claimed.delete(run);
		else if (run.stepError) this.#reportStepError(run);
		else if (failed) this.#reportError(run, validateOutcome(run, value));
		else this.results.complete(run, value);
		return value === COMMITTED || !(failed || run.leaseGone || run.stepError);
	}

	#reportStepError(run: JobRun): void {
		const text = errorText(run.stepError);
		this.#logFailure(run, text, { err: run.stepError });
		this.results.fail(run, text, { retry: false });
	}

	#reportError(run: JobRun, error: unknown): void {
		const isExplicit = error instanceof RetryIn || error instanceof Discard;
		if (error instanceof Snooze) {
			const reason = error.reason ? joinTruncated([error.reason]) : null;
			this.results.release(run, error.delay, reason, coolDownOperation(run, error));
			if (run.queue.pendingCoolDowns > 0) this.releaseWaiting([run.queue]);
		} else if (run.abortReason === 'cancelled') {
			this.results.fail(run, 'cancelled');
		} else if (run.abortReason === 'stop') {
			this.results.release(run, '0', 'the worker has stopped');
		} else if (run.presumedLost && !isExplicit) {
			this.results.release(run, '0', LEASE_NOT_RENEWED);
		} else {
			const text = errorText(error);
			this.#logFailure(run, text, isExplicit ? {} : { err: error });
			this.results.fail(
				run,
				text,
				planRetry(this.findDefinition(run)!, run, error, this.#log),
			);
		}
	}

	#logFailure(run: JobRun, text: string, fields: LogFields): void {
		const failed = `failed on attempt ${run.attempt} of ${run.maxAttempts}`;
		this.#log.job('warn', run, `${failed}: ${text.split('\n', 1)[0]}`, fields);
	}

	// The slot goes to the next job of the same group lease, or becomes free.
	#advanceSlot(run: JobRun, completed: boolean): void {
		run.finished = true;
		if (run.nextInGroup) {
			if (completed && this.#canContinueGroup(run)) {
				this.#start(run.nextInGroup);
				return;
			}
			this.#release(run.nextInGroup);
		}
		this.#freeSlot(run.queue);
	}

	#freeSlot(slots: QueueSlots): void {
		slots.busy--;
		this.#fillSlots(slots);
	}

	// The server knows how the job has ended.
	onRecorded(run: JobRun): void {
		this.claimer.claimed.delete(run);
		if (this.stopping || this.claimer.claimed.size === 0) this.claimer.wake();
	}

	onCaughtUp() {
		this.claimer.wake();
	}

	// Aborts the handlers whose leases have run out by the local clock.
	abortExpired(now: number): void {
		for (const run of this.running) {
			if (now <= run.leaseExpiresAt || now >= run.deadline) continue;
			if (run.abortReason !== null || run.leaseGone) continue;
			this.#log.job('warn', run, `was aborted because ${LEASE_NOT_RENEWED}`);
			run.presumeLost();
		}
	}

	// The server has reported that the lease is lost, so the handler's outcome will be ignored.
	onLeaseLost(run: JobRun): void {
		this.claimer.claimed.delete(run);
		if (run.leaseGone) return;
		if (performance.now() >= run.deadline) {
			this.#log.job('warn', run, 'timed out'); // and the server has noticed it first
			run.abort('timeout');
		} else {
			this.lostLeases++;
			this.#log.job(
				'warn',
				run,
				'lost its lease, so its result is discarded. Was the event loop blocked, or the ' +
					'database unreachable?',
			);
			run.abort('lost');
		}
		run.leaseGone = true;
	}

	// Jobs of a name that no handler is for wait for another worker, perhaps one of a newer
	// version.
	#releaseUnhandled(run: JobRun): void {
		const name = run.name ?? '';
		if (!this.unhandledNames.has(name) && this.unhandledNames.size < MAX_UNHANDLED_NAMES) {
			this.unhandledNames.add(name);
			const reason = `no handler for jobs named "${name}"`;
			this.#log.job(
				'warn',
				run,
				`was released for other workers: ${reason}. Check the job name, or register a ` +
					'handler with worker.handle()',
			);
		}
		this.results.releaseUnhandled(run);
	}

	// Releases a job that has not started. The later jobs of its group lease go back with it. If
	// the job before them has failed, they have gone back already, and the release changes nothing.
	#release(run: JobRun, delay = '0', reason: string | null = null): void {
		run.finished = true;
		run.leaseGone = true;
		this.results.release(run, delay, reason);
		for (let successor = run.nextInGroup; successor; successor = successor.nextInGroup)
			this.claimer.claimed.delete(successor);
	}

	// Releases all jobs that have not started.
	releaseWaiting(queues: QueueSlots[]): void {
		for (const slots of queues) {
			for (const run of slots.takeAll()) this.#release(run);
			if (!this.stopping && !slots.closed) continue;
			for (const chunk of slots.openChunks) {
				clearTimeout(chunk.timer);
				for (const [run] of chunk.leases) this.#release(run);
				slots.busy--;
			}
			slots.openChunks.clear();
		}
	}

	// Slow jobs occupy all slots: what waits behind them is for other workers.
	releaseOverdue(queues: QueueSlots[], now: number): void {
		const overdue = (slots: QueueSlots) =>
			slots.waiting > 0 && now - slots.lastStartAt > MAX_SLOT_WAIT_MS;
		this.releaseWaiting(queues.filter(overdue));
	}

	// Logs handlers that were aborted before this time and still run. Returns a queue whose slots
	// they all have, or undefined.
	findStuck(cutoff: number): QueueSlots | undefined {
		let stuckQueue;
		const counts = new Map<QueueSlots, number>();
		const isStuck = (run: JobRun) =>
			run.abortedAt <= cutoff && run.abortReason !== 'stop' && !run.presumedLost;
		const chunks = new Map<JobChunk | null, boolean>(); // whether all jobs of each are
		for (const run of this.running) {
			if (!isStuck(run)) continue;
			const hasSlot = !chunks.has(run.chunk);
			if (run.chunk && hasSlot) chunks.set(run.chunk, run.chunk.runs.every(isStuck));
			if (chunks.get(run.chunk) === false) continue;
			if (!this.stuck.has(run)) {
				const reason = `its handler did not stop when aborted (${run.abortReason})`;
				this.#log.job('error', run, `is stuck: ${reason}`);
			}
			this.stuck.add(run);
			if (!hasSlot) continue;
			counts.set(run.queue, (counts.get(run.queue) ?? 0) + 1);
			if (counts.get(run.queue) === run.queue.limit) stuckQueue = run.queue;
		}
		return stuckQueue;
	}

	abort(reason: AbortReason): void {
		for (const run of this.running) run.abort(reason);
	}

	// Gives up the handlers that do not stop. Returns when the server has their jobs back.
	async releaseRunning() {
		const runs = [...this.running].filter((run) => !run.leaseGone);
		for (const run of runs) {
			run.leaseGone = true;
			const seconds = Math.round(run.leaseDuration / 1000);
			this.#log.job(
				'error',
				run,
				`did not stop before shutdown and will run again in ${seconds} s`,
			);
		}
		if (runs.length > 0) await this.results.releaseRunning(runs);
	}
}
