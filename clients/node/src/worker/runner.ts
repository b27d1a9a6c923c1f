// Assigns claimed jobs to slots, runs their handlers, and reports the outcomes.

import { AsyncResource } from 'async_hooks';
import { setImmediate, setTimeout, clearTimeout } from 'timers';
import type { WorkerLog, LogFields } from '../client/logger';
import { sleep } from '../db/connection';
import { describeError } from '../db/hints';
import { errorText, joinTruncated } from '../job/error-text';
import type { HandlerFunction, Registration } from '../job/handlers';
import type { RunOutcome } from '../job/job';
import { runJobMiddleware } from '../job/middleware';
import { Snooze, Discard, RetryIn, validateOutcome } from '../job/outcomes';
import { parsePayload } from '../job/parse';
import { isPromise } from '../job/resolve-result';
import { withJobSpan } from '../job/tracing';
import { planRetry } from './backoff';
import { JobChunk } from './chunk';
import type { JobRun } from './claimed-job';
import type { Claimer } from './claims';
import type { HandlerRegistry } from './handler-registry';
import { encodeResult } from './job-result';
import { createJob } from './job-store';
import { coolDownOperation, type ActionData } from './operations';
import type { ResultWriter } from './results';
import type { QueueSlots } from './slots';
import { WITH_PROCESS, NOT_STARTED, type ProcessHandler } from './subprocess/pool';
import { PoolClosedError, runInTransaction } from './transaction';

const LEASE_NOT_RENEWED = 'its lease could not be renewed in time';
const CUT_SHORT =
	"the worker's shutdown grace period ended while the job was running, and it has no attempts " +
	'left. Check whether it took effect before you retry. To prevent this, raise stopAfter, or ' +
	'allow more attempts';
const MAX_IMMEDIATE_STARTS = 16; // claims up to this size start their jobs synchronously
const MAX_SLOT_WAIT_MS = 200; // release prefetched jobs that have not started by then
const SLOT_REST_MS = 10; // how long a slot stays unused after a pool error
const POOL_LOG_INTERVAL_MS = 1000; // explain_job() shows the errors that we don't log
const MAX_UNHANDLED_NAMES = 100; // limit on distinct unhandled job names to log
export const MAX_TIMER_MS = 2 ** 31 - 1;

export class JobRunner {
	running = new Set<JobRun>();
	stuck = new Set<JobRun>(); // handlers that are still running long after being aborted
	unhandledNames = new Set<string>(); // names of jobs for which this worker has no handler
	lostLeases = 0;
	stopping = false;
	// How long a job may wait for a child process to start, as a fraction of the job's timeout.
	startTimeoutFraction = 0.1;
	stopsWithoutTransaction = false; // stop the worker if a job cannot get its transaction
	maxMemory?: number; // in bytes, for each child process
	claimer!: Claimer; // set by connect()
	results!: ResultWriter;
	#definitions;
	#log;
	#stuckAfter;
	#stopWorker;
	#unreadableNames = new Set<string>(); // names of jobs that we have logged as unreadable
	#filling = false;
	#nextPoolLogAt = 0;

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

	// Returns undefined if this worker cannot run the job.
	#findDefinition(run: JobRun): Registration | undefined {
		return run.unreadableReason === null ? this.#definitions.forJob(run) : undefined;
	}

	// Accepts newly claimed jobs. For a group lease, runs contains only the first job.
	accept(runs: JobRun[], size: number, now: number): void {
		const queues = new Set<QueueSlots<JobRun>>();
		const candidates = runs.filter((run) => run.attempt > 1 || run.groupKey !== null);
		if (candidates.length > 0) this.#deferBehindTimedOut(candidates, now);
		for (const run of runs) {
			if (run.isOver) continue;
			run.slots.add(run, size, now);
			queues.add(run.slots);
		}
		this.releaseWaiting([...queues].filter((slots) => slots.claimIsStale));
		const start = () => {
			for (const slots of queues) {
				if (this.stopping || slots.closed) this.releaseWaiting([slots]);
				else this.#fillSlots(slots);
			}
		};
		// For a large claim, yield first, so that the server can work on the next claim while we
		// start these jobs.
		if (runs.length <= MAX_IMMEDIATE_STARTS) start();
		else setImmediate(start);
	}

	// Applies new concurrency limits to the jobs that are claimed but have not started.
	onQueuesResized(queues: QueueSlots<JobRun>[]): void {
		for (const slots of queues) {
			if (slots.closed) this.releaseWaiting([slots]);
			else this.#fillSlots(slots);
		}
	}

	// Keeps newly claimed jobs from overlapping with a handler that has timed out but is still
	// running, until that handler is considered stuck. If runs includes a retry of the timed-out
	// job, we release it with a delay. We also hold back one job from the same group, which is
	// enough to stall a FIFO group but lets a parallel group continue.
	#deferBehindTimedOut(runs: JobRun[], now: number): void {
		for (const timedOut of this.running) {
			// Allow a margin, because the server may notice the timeout before we do.
			const margin = Math.min((timedOut.deadline - timedOut.startedAt) / 10, 1000);
			if (now < timedOut.deadline - margin || now >= timedOut.deadline + this.#stuckAfter)
				continue;
			for (const run of runs) {
				const sameGroup =
					run.queue === timedOut.queue && run.groupKey === timedOut.groupKey;
				if (sameGroup && timedOut.groupKey !== null) timedOut.blockedJobId ??= run.id;
				if (!run.isOver && (run.id === timedOut.id || run.id === timedOut.blockedJobId)) {
					const reason = 'a timed-out handler is still running';
					this.#release(run, { delay: '1 s', reason });
				}
			}
		}
	}

	// Starts jobs in all free slots. #filling prevents recursion when a handler returns
	// synchronously.
	#fillSlots(slots: QueueSlots<JobRun>): void {
		if (this.#filling) return;
		this.#filling = true;
		const now = performance.now();
		for (const chunk of slots.openChunks) this.#fillChunk(slots, chunk);
		for (let run = slots.take(now); run; run = slots.take(now)) this.#start(run);
		this.#filling = false;
		this.claimer.wake();
	}

	#start(run: JobRun): void {
		if (run.isOver) {
			this.#advanceSlot(run, false);
			return;
		}
		const definition = this.#findDefinition(run);
		if (run.abortReason === 'cancelled' || !definition) {
			if (definition) this.#cancel(run);
			else this.#releaseUnhandled(run);
			this.#advanceSlot(run, false);
			return;
		}
		if (definition.handler.bulk) this.#openChunk(run, definition);
		else this.#startHandler(run, definition);
	}

	// Opens a chunk in this job's slot. We wait for more jobs for at most half of the job's
	// remaining timeout.
	#openChunk(run: JobRun, definition: Registration): void {
		const chunk = new JobChunk(definition, run, (member) => this.#findDefinition(member));
		const wait = Math.min(chunk.handler.wait, (run.deadline - performance.now()) / 2);
		run.slots.openChunks.add(chunk);
		chunk.timer = setTimeout(() => this.#runChunk(run.slots, chunk), wait);
		this.#fillChunk(run.slots, chunk);
	}

	#fillChunk(slots: QueueSlots<JobRun>, chunk: JobChunk<JobRun>): void {
		const findDefinition = (member: JobRun) => this.#findDefinition(member);
		slots.takeMatching((run) => {
			const accepted = chunk.accepts(run, findDefinition);
			if (accepted) chunk.add(run, findDefinition);
			return accepted;
		});
		if (chunk.capacity === 0) this.#runChunk(slots, chunk);
	}

	#runChunk(slots: QueueSlots<JobRun>, chunk: JobChunk<JobRun>): void {
		clearTimeout(chunk.timer);
		slots.openChunks.delete(chunk);
		for (const run of chunk.close((member) => !member.isOver && member.abortReason === null)) {
			if (!run.isOver) this.#cancel(run);
			if (run.nextInGroup) this.#release(run.nextInGroup);
		}
		if (chunk.size === 0) this.#freeSlot(slots);
		for (const run of chunk.runs) this.#startHandler(run, this.#findDefinition(run)!);
	}

	#startHandler(run: JobRun, definition: Registration): void {
		run.startedAt = performance.now();
		this.running.add(run);
		let result;
		try {
			// Give each job its own async context, so that AsyncLocalStorage stores don't leak.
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

	#callHandler(run: JobRun, definition: Registration): unknown {
		const { handler, aroundJob } = definition;
		const settings = {
			definition,
			log: this.#log,
			rollsBack: false,
			maxMemory: this.maxMemory,
			runner: this,
		};
		const job = createJob(run, this.results, settings);
		const hasTx = Boolean(handler.tx);
		const invoke = (handle: HandlerFunction) => {
			this.#checkCanStart(run);
			run.hasEffects = !hasTx && run.chunk === null;
			const work = () => {
				const value = parsePayload(definition, run.payload);
				if (hasTx) return this.#callInTransaction(run, definition, value);
				return run.callHandler(() =>
					run.chunk ? run.chunk.join(run, value, job) : handle(value, job),
				);
			};
			return withJobSpan(job, run, () => runJobMiddleware(aroundJob, run, job, work));
		};
		const withProcess = (handler.run as ProcessHandler)[WITH_PROCESS];
		if (hasTx || !withProcess) return invoke(handler.run);
		// No application code runs until the process is ready, so the job can safely be released if
		// startup takes too long.
		const startTimeout = Math.max(run.deadline - run.startedAt, 1) * this.startTimeoutFraction;
		return withProcess(startTimeout, run.signal, invoke);
	}

	// Throws if the job was aborted, timed out or outlived its lease before the handler could
	// start. We can't rely on timers for this, because they fire late if the process was paused.
	#checkCanStart(run: JobRun): void {
		if (run.abortReason !== null)
			throw new Error('the job was aborted before its handler started');
		if (run.timeLeft() > 0) return;
		this.#log.job('warn', run, 'was not started because its lease or timeout expired');
		this.claimer.discountJobs(run);
		throw new Snooze('0');
	}

	async #callInTransaction(run: JobRun, definition: Registration, value: unknown): Promise<void> {
		const { handler } = definition;
		const settings = { definition, log: this.#log, rollsBack: true };
		if (run.hasPredecessor) await this.results.flush(run); // complete a group's jobs in order
		let began = false;
		const poolTimer = this.#startPoolTimer(run);
		try {
			await runInTransaction(handler.tx!, run, this.results, this.#log, (tx, transaction) => {
				began = true;
				clearTimeout(poolTimer);
				run.slots.recordTransaction();
				this.#checkCanStart(run);
				const job = createJob(run, transaction, settings);
				return run.callHandler(() => handler.run(value, job, tx));
			});
		} catch (error) {
			clearTimeout(poolTimer);
			if (error instanceof PoolClosedError) {
				this.#stopWorker(error); // all later jobs would fail too
				throw new Snooze('1 s', error.message);
			}
			if (!began && this.#releaseWithoutTransaction(run, error)) await sleep(SLOT_REST_MS);
			throw error;
		}
	}

	// Releases the job before it can time out while waiting for a connection from its pool.
	#startPoolTimer(run: JobRun): NodeJS.Timeout | undefined {
		const wait = (run.deadline - performance.now()) / 2;
		if (wait > MAX_TIMER_MS) return undefined;
		const reason = "the pool had no free connection within half of the job's timeout";
		const release = () => {
			run.blockedOnPool = true;
			this.#releaseWithoutTransaction(run, new Error(reason));
		};
		return setTimeout(release, Math.max(wait, 0));
	}

	// Releases a job whose handler could not start because it didn't get its transaction. Returns
	// whether its slot should rest.
	#releaseWithoutTransaction(run: JobRun, error: unknown): boolean {
		if (run.isOver) return false;
		const reason = describeError(error);
		const text = `could not begin its transaction: ${reason}`;
		if (performance.now() >= this.#nextPoolLogAt) {
			this.#nextPoolLogAt = performance.now() + POOL_LOG_INTERVAL_MS;
			this.#log.job('warn', run, `was released because it ${text}`);
		}
		run.abort('stop'); // don't start the handler if a connection becomes free later
		this.#release(run, { reason: joinTruncated([text]), noTransaction: true });
		if (this.stopsWithoutTransaction) this.#stopWorker(error as Error);
		return run.slots.recordTransactionError(run.id, reason);
	}

	// Fails the attempt when its timeout expires, even if the handler keeps running.
	#startTimeoutTimer(run: JobRun): void {
		if (run.deadline - run.startedAt > MAX_TIMER_MS) return;
		const remaining = Math.max(run.deadline - performance.now(), 0);
		run.timeoutTimer = setTimeout(() => {
			run.abort('timeout'); // a handler can also hang after its job was suspended
			if (run.isOver) return;
			run.end('timeout');
			this.#logFailure(run, run.timeoutMessage(), { err: new Error(`${run} timed out`) });
			const fail = () =>
				run.failures.fatalError
					? this.#reportFatalError(run)
					: this.results.fail(run, run.timeoutMessage());
			if (run.lockedByTx) run.onUnlocked = fail;
			else fail();
		}, remaining);
	}

	#onHandlerSettled(run: JobRun, failed: boolean, value: unknown): void {
		const { chunk } = run;
		if (chunk === null) {
			// The server may yet reject the result, which would fail a child job or batch member.
			const mayFail = (run.isChild || run.isBatchMember) && value !== undefined;
			this.#advanceSlot(run, this.#recordOutcome(run, failed, value) && !mayFail);
			return;
		}
		chunk.outcomes.set(run, [failed, value]);
		chunk.markArrived(run);
		if (chunk.outcomes.size < chunk.size) return;
		for (const lease of chunk.leases) this.#finishChunkLease(lease, chunk.outcomes);
		this.#freeSlot(run.slots);
	}

	// Records the outcomes for one lease in order. If a job did not complete, the jobs after it are
	// released.
	#finishChunkLease(lease: JobRun[], outcomes: JobChunk<JobRun>['outcomes']): void {
		let completed = true;
		for (const run of lease) {
			if (!completed) run.end('released');
			const wasCompleted = completed;
			completed = this.#recordOutcome(run, ...outcomes.get(run)!);
			if (wasCompleted && !completed && run.nextInGroup) this.#release(run.nextInGroup);
		}
		const last = lease[lease.length - 1];
		const { nextInGroup: next, slots } = last;
		if (!completed || !next) return;
		if (this.#canContinueGroup(last)) slots.add(next, 0, performance.now());
		else this.#release(next);
	}

	// Returns whether the next job in the group lease may start, now that this job has completed.
	#canContinueGroup({ draining, slots, nextInGroup: next }: JobRun): boolean {
		if (draining || this.stopping || slots.closed || slots.busy > slots.limit) return false;
		return next !== null && performance.now() <= next.groupStartDeadline;
	}

	// Reports a handler's outcome to the server. Returns whether the job completed.
	#recordOutcome(run: JobRun, failed: boolean, value: unknown): boolean {
		const now = performance.now();
		clearTimeout(run.timeoutTimer);
		this.running.delete(run);
		if (run.abortReason !== null) this.stuck.delete(run);
		run.payload = null; // free the memory now, since sending the outcome may take a while
		if (value === NOT_STARTED && !run.isOver) {
			this.claimer.discountJobs(run);
			this.results.release(run, { reason: 'the handler process is still starting' });
			run.end('released');
			return false;
		}
		run.slots.recordRunTime(now, now - run.startedAt);
		if (run.isOver) {
			if (failed && run.outcome === 'completed') {
				const message = 'has committed, but its middleware then failed';
				this.#log.job('error', run, message, { err: value });
			}
			this.onRecorded(run);
		} else run.end(this.#report(run, failed, failed ? validateOutcome(run, value) : value));
		return run.outcome === 'completed';
	}

	// Sends the outcome for a handler's result or error, and returns that outcome.
	#report(run: JobRun, failed: boolean, value: unknown): RunOutcome {
		const outcome = run.settle(failed, value);
		if (outcome === 'completed') {
			try {
				this.results.complete(run, encodeResult(run, value, this.#log));
			} catch (error) {
				return this.#report(run, true, error);
			}
		} else if (outcome === 'snoozed') this.#reportSnooze(run, value as Snooze);
		else if (outcome === 'cancelled') this.results.fail(run, 'cancelled');
		else if (outcome === 'released' && run.unreadableReason) this.#releaseUnhandled(run);
		else if (outcome === 'released') {
			const reason = run.presumedLost ? LEASE_NOT_RENEWED : 'the worker has stopped';
			this.results.release(run, { reason });
		} else if (run.failures.fatalError) this.#reportFatalError(run);
		else if (run.abortReason === 'stop') this.#reportCutShort(run);
		else this.#reportError(run, value);
		return outcome;
	}

	#reportSnooze(run: JobRun, snooze: Snooze): void {
		const reason = snooze.reason ? joinTruncated([snooze.reason]) : null;
		this.results.release(run, { delay: snooze.delay, reason }, coolDownOperation(run, snooze));
		if (run.slots.pendingCoolDowns > 0) this.releaseWaiting([run.slots]);
	}

	#reportFatalError(run: JobRun): void {
		const text = errorText(run.failures.fatalError);
		this.#logFailure(run, text, { err: run.failures.fatalError });
		this.results.fail(run, text, { retry: false });
	}

	#reportCutShort(run: JobRun): void {
		this.#logFailure(run, CUT_SHORT, {});
		this.results.fail(run, CUT_SHORT);
	}

	#reportError(run: JobRun, error: unknown): void {
		const isExplicit = error instanceof RetryIn || error instanceof Discard;
		const text = errorText(error, run.failures.notes);
		this.#logFailure(run, text, isExplicit ? {} : { err: error });
		const { backoff } = this.#definitions.forJob(run)!;
		this.results.fail(run, text, planRetry(backoff, run, error, this.#log));
	}

	#logFailure(run: JobRun, text: string, fields: LogFields): void {
		const maxAttempts = run.attempt + run.attemptLimit - run.attemptsUsed;
		const failed = `failed on attempt ${run.attempt} of ${maxAttempts}`;
		const hint = run.failures.errorHint === null ? '' : `. ${run.failures.errorHint}`;
		this.#log.job('warn', run, `${failed}: ${text.split('\n', 1)[0]}${hint}`, fields);
	}

	// Passes the slot to the next job in the group lease, or frees it.
	#advanceSlot(run: JobRun, completed: boolean): void {
		if (run.nextInGroup) {
			if (completed && this.#canContinueGroup(run)) {
				this.#start(run.nextInGroup);
				return;
			}
			this.#release(run.nextInGroup);
		}
		this.#freeSlot(run.slots);
	}

	#freeSlot(slots: QueueSlots<JobRun>): void {
		slots.busy--;
		this.#fillSlots(slots);
	}

	// Called once the server has recorded the job's outcome.
	onRecorded(run: JobRun): void {
		this.claimer.claimed.delete(run);
		if (this.stopping || this.claimer.claimed.size === 0) this.claimer.wake();
	}

	onCaughtUp() {
		this.claimer.wake();
	}

	// Aborts handlers whose leases have expired according to the local clock.
	abortExpired(now: number): void {
		for (const run of this.running) {
			if (now <= run.leaseExpiresAt || now >= run.deadline) continue;
			if (run.abortReason !== null || run.isOver) continue;
			this.#log.job('warn', run, `was aborted because ${LEASE_NOT_RENEWED}`);
			run.presumeLost();
		}
	}

	// The server has reported that the lease is lost, so the handler's outcome will be ignored.
	onLeaseLost(run: JobRun): void {
		// If we have sent an outcome, keep the job until the server has acknowledged it.
		if (run.isOver && !this.running.has(run)) return;
		this.claimer.claimed.delete(run);
		// If a COMMIT is hanging, the lease may have passed to the next job and its timeout.
		if (run.finishingInTx && run.nextInGroup) {
			this.#release(run.nextInGroup);
			run.nextInGroup = null;
		}
		if (run.isOver) return;
		if (performance.now() >= run.deadline) {
			// The server detected the timeout before our timer fired.
			this.#log.job('warn', run, run.timeoutMessage());
			run.abort('timeout');
			run.end('timeout');
		} else {
			this.lostLeases++;
			this.#log.job(
				'warn',
				run,
				'lost its lease, so its result is discarded. Was the event loop blocked, or the ' +
					'database unreachable?',
			);
			run.abort('lost');
			run.end('lost');
		}
	}

	// Releases a job that we have no handler for, or cannot read. Another worker, perhaps running
	// newer code, may be able to handle it.
	#releaseUnhandled(run: JobRun): void {
		const name = run.name ?? '';
		const logged = run.unreadableReason ? this.#unreadableNames : this.unhandledNames;
		if (!logged.has(name) && logged.size < MAX_UNHANDLED_NAMES) {
			logged.add(name);
			const reason = run.unreadableReason ?? this.#definitions.explainMissing(run);
			this.#log.job('warn', run, `was released for other workers: ${reason}`);
		}
		this.results.releaseUnhandled(run);
		run.end('released');
	}

	// Finishes a job that was cancelled before it started.
	#cancel(run: JobRun): void {
		this.results.fail(run, 'cancelled');
		run.end('cancelled');
	}

	// Releases a job that has not started, along with the rest of its group lease. If the preceding
	// job failed, the server has already released them, and this call is harmless.
	#release(run: JobRun, options: Partial<ActionData['release']> = {}): void {
		run.end('released');
		this.claimer.discountJobs(run);
		this.results.release(run, options);
		for (let successor = run.nextInGroup; successor; successor = successor.nextInGroup)
			this.claimer.claimed.delete(successor);
	}

	// Releases all jobs that have not started.
	releaseWaiting(queues: QueueSlots<JobRun>[]): void {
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

	// Releases prefetched jobs that are waiting behind slow jobs, so that other workers can run
	// them.
	releaseOverdue(queues: QueueSlots<JobRun>[], now: number): void {
		this.releaseWaiting(queues.filter((slots) => now - slots.waitingSince > MAX_SLOT_WAIT_MS));
	}

	// Logs runs that have been waiting for their steps since before cutoff.
	logAwaitedSteps(cutoff: number): void {
		for (const run of this.running) {
			if (run.awaitedSteps === null || run.awaitedSteps.since > cutoff) continue;
			const names = run.awaitedSteps.names.map((name) => `"${name}"`).join(', ');
			const message = `cannot fail or suspend until its running steps finish: ${names}`;
			this.#log.job('warn', run, message);
			run.awaitedSteps.since = Infinity; // log it only once
		}
	}

	// Logs handlers that were aborted before cutoff and are still running. Returns the queues whose
	// slots are all occupied by such handlers, each with the time by which all of them time out.
	findStuck(cutoff: number): Map<QueueSlots<JobRun>, number> {
		const deadlines = new Map<QueueSlots<JobRun>, number[]>(); // one per stuck slot
		const isStuck = (run: JobRun) =>
			run.abortedAt <= cutoff &&
			(run.blockedOnPool || (run.abortReason !== 'stop' && !run.presumedLost));
		// Caches whether all of a chunk's jobs are stuck.
		const chunks = new Map<JobChunk<JobRun> | null, boolean>();
		for (const run of this.running) {
			if (!isStuck(run)) continue;
			const hasSlot = !chunks.has(run.chunk);
			if (run.chunk && hasSlot) chunks.set(run.chunk, run.chunk.runs.every(isStuck));
			if (chunks.get(run.chunk) === false) continue;
			if (!this.stuck.has(run)) {
				const reason = run.blockedOnPool
					? 'it is still waiting for a connection from its pool'
					: `its handler did not stop when aborted (${run.abortReason})`;
				this.#log.job('error', run, `is stuck: ${reason}`);
			}
			this.stuck.add(run);
			if (hasSlot) deadlines.getOrInsert(run.slots, []).push(run.deadline);
		}
		const full = [...deadlines].filter(([{ limit }, all]) => limit > 0 && all.length >= limit);
		return new Map(full.map(([slots, all]) => [slots, Math.max(...all)]));
	}

	// Aborts the handlers that are still running when the shutdown grace period ends.
	endGracePeriod(): void {
		for (const run of this.running) {
			run.outlastedGracePeriod = run.abortReason === null || run.presumedLost;
			run.abort('stop');
		}
	}

	// Abandons the handlers that are still running, and waits until the server has been told.
	async releaseRunning() {
		const failing = [...this.running].filter((run) => !run.isOver && run.failsIfStopped);
		for (const run of failing) {
			run.end('failed');
			this.#reportCutShort(run);
		}
		const runs = [...this.running].filter((run) => !run.isOver);
		for (const run of runs) {
			run.end('released');
			const seconds = Math.round(run.leaseDuration / 1000);
			this.#log.job(
				'error',
				run,
				`did not stop before shutdown and will run again in ${seconds} s`,
			);
		}
		if (runs.length > 0) await this.results.releaseRunning(runs);
		await Promise.allSettled(failing.map((run) => this.results.flush(run)));
	}
}
