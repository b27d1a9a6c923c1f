// The worker's first connection, which claims jobs, waits for new ones and renews leases.
//
// These calls never wait for the disk or another transaction, so leases are renewed on time even
// when reporting results is slow.

import { setTimeout, clearTimeout } from 'timers';
import { setTimeout as sleep } from 'timers/promises';
import type { Connection } from './connection';
import { arrayLiteral } from './database';
import { parseClaim, type ClaimRow } from './dequeue';
import { describeError } from './error-text';
import type { QueryError } from './error-class';
import type { WorkerLimits } from './limits';
import type { WorkerLog } from './log';
import type { WorkerReporter } from './report';
import { JobRun } from './run';
import type { QueueSlots } from './slots';

const MAX_CLAIM_QUEUES = 64; // of one call
const MAX_CLAIM_JOBS = 1000;
const CLAIM_WAIT_MS = 1000;
const IDLE_WAIT_MS = 30000;
const RESPONSE_TIMEOUT_MS = 5000;
const SMALL_CLAIM_JOBS = 32; // jobs; a larger one costs little for each of them
const SMALL_CLAIM_DELAY_MS = 1; // the pause after a small claim
const QUEUE_RETRY_DELAY_MS = 1000; // a queue that the server has refused is left alone for so long

// A claim is smaller than the prefetch buffer, so that the server can build the next response while
// the worker is still parsing large payloads.
const MAX_CLAIM_BYTES = 1e6;
const CLAIM_SQL = `SELECT jobq._dequeue_any($1, $2, NULL, $3, $4, NULL, $7, $5,
	${MAX_CLAIM_BYTES}, $6)`;

const EXTEND_LEASES_SQL = `SELECT e.ord::text, e.status
	FROM jobq.extend_many($1::text::bigint[], $2::text::bigint[])
		WITH ORDINALITY AS e (job_id, status, ord)
	WHERE e.status <> 'ok'`;

// Ready jobs that a claim does not get yet because of a rate limit.
const HELD_BACK_SQL = 'SELECT 1 FROM jobq._held_back($1::text::text[])';

interface ClaimerOptions {
	name: string;
	reporter: WorkerReporter;
	queues: QueueSlots[];
	maxClaimWait: number;
	groups: 'big' | 'small' | null;
	log: WorkerLog;
	limits: WorkerLimits;
	heartbeatInterval: number;
	mayClaim: () => boolean;
	onClaimed: (runs: JobRun[], meanSize: number, now: number) => void;
	onLeaseLost: (run: JobRun) => void;
	hasHandler: (run: JobRun) => boolean;
	// Stops the worker, which then throws the error if there is one.
	stopWorker: (error: Error | null) => void;
}

export class Claimer {
	claimed = new Set<JobRun>(); // all claimed jobs whose end the server does not know yet
	claiming = true;
	lastClaimAt: number | null = null;
	isRouter = false; // there, only a claim can wait for jobs
	#connection;
	#name;
	#reporter;
	#queues;
	#heartbeatInterval;
	#maxClaimWait;
	#groups;
	#mayClaim;
	#log;
	#onClaimed;
	#onLeaseLost;
	#limits;
	#hasHandler;
	#stopWorker;
	#queueOffset = 0;
	#nextHeartbeatAt = Infinity;
	#hitByteLimit = false; // the last claim reached MAX_CLAIM_BYTES
	#isIdle = false; // the last claim has found nothing, although it has waited for long
	#idleWaitQueues: QueueSlots[] | null = null; // #queues at the start of the current long wait
	#endSleep: (() => void) | null = null;
	#wakeRequested = false; // since the loop has last looked

	constructor(connection: Connection, options: ClaimerOptions) {
		const { name, reporter, queues, maxClaimWait, groups, log, limits } = options;
		const { heartbeatInterval, mayClaim, onClaimed, onLeaseLost, hasHandler, stopWorker } =
			options;
		this.#connection = connection;
		this.#name = name;
		this.#reporter = reporter;
		this.#queues = queues;
		this.#heartbeatInterval = heartbeatInterval;
		this.#maxClaimWait = maxClaimWait;
		this.#groups = groups;
		this.#mayClaim = mayClaim;
		this.#log = log;
		this.#onClaimed = onClaimed;
		this.#onLeaseLost = onLeaseLost;
		this.#limits = limits;
		this.#hasHandler = hasHandler;
		this.#stopWorker = stopWorker;
	}

	// Runs until there is nothing more to claim and no claimed job is left.
	async run() {
		while (this.claiming || this.claimed.size > 0) {
			const now = performance.now();
			this.#wakeRequested = false;
			if (this.claimed.size === 0) this.#nextHeartbeatAt = Infinity;
			try {
				if (now >= this.#nextHeartbeatAt) await this.#heartbeat(now);
				else if (this.#reporter.isDue(now)) await this.#reporter.send();
				else if (!this.claiming || !this.#mayClaim() || !(await this.#claim(now))) {
					await this.#sleepUntilWoken(now);
				}
			} catch (caught) {
				const error = caught as QueryError;
				// A router says so if one shard does not answer. The others still have jobs.
				if (this.isRouter && error.severity && now >= this.#nextHeartbeatAt) {
					this.#nextHeartbeatAt = performance.now() + CLAIM_WAIT_MS;
				}
				if (error.disconnected || error.code === '57014') continue;
				this.#connection.recordFailure(error);
				this.#nextHeartbeatAt = now + CLAIM_WAIT_MS;
			}
		}
	}

	// Waits until a slot is free, a lease is to be renewed or a queue is to be tried again.
	async #sleepUntilWoken(now: number): Promise<void> {
		if (!this.#wakeRequested) {
			await new Promise<void>((resolve) => {
				const wait = Math.min(this.#nextHeartbeatAt - now, CLAIM_WAIT_MS);
				const timer = setTimeout(resolve, Math.max(wait, 1));
				this.#endSleep = () => {
					clearTimeout(timer);
					resolve();
				};
			});
		}
		this.#wakeRequested = false;
		this.#endSleep = null;
	}

	// To be called when a slot is free, or when the worker stops.
	wake() {
		this.#wakeRequested = true;
		this.#endSleep?.();
		this.interruptStaleWait();
	}

	setQueues(queues: QueueSlots[]): void {
		this.#queues = queues;
		this.#reporter.setQueues(queues);
		this.wake();
	}

	// Interrupts a long wait if the worker is stopping or has other queues now. That wait takes no
	// jobs, so nothing is lost with its connection. Has no effect while the wait is connecting.
	interruptStaleWait() {
		if (this.#idleWaitQueues === null) return;
		if (!this.claiming || this.#idleWaitQueues !== this.#queues) this.#connection.interrupt();
	}

	// Claims as many jobs as the queues have capacity for. Returns false if they have none.
	async #claim(now: number): Promise<boolean> {
		if (!this.#limits.canClaim()) {
			if (this.claimed.size === 0) this.#stopWorker(null);
			return false;
		}
		if (this.#limits.untilEmpty && this.claimed.size === 0) return this.#claimOrExit();
		const available = this.#queues.filter(
			(slots) => slots.capacity > 0 && slots.retryAt <= now,
		);
		if (available.length === 0) return false;
		this.#queueOffset = (this.#queueOffset + 1) % available.length;
		const queues = [
			...available.slice(this.#queueOffset),
			...available.slice(0, this.#queueOffset),
		].slice(0, MAX_CLAIM_QUEUES);
		let wait = available.length > MAX_CLAIM_QUEUES ? CLAIM_WAIT_MS / 10 : CLAIM_WAIT_MS;
		// The wait leaves out the queues whose slots are busy, so it ends when one of them may be
		// free.
		for (const slots of this.#queues) {
			if (slots.capacity === 0) wait = Math.min(wait, slots.timeUntilFreeSlot(now));
			else if (slots.retryAt > now) wait = Math.min(wait, slots.retryAt - now);
		}
		// After trouble, the answer shall soon show whether it is over.
		if (this.#connection.lastError || queues.some((slots) => slots.lastError)) wait = 1;
		if (this.#limits.untilEmpty) wait = Math.min(wait, CLAIM_WAIT_MS / 20);
		wait = Math.min(wait, this.#maxClaimWait);
		if (this.claimed.size > 0) wait = Math.min(wait, Math.max(this.#nextHeartbeatAt - now, 0));
		else if (wait === CLAIM_WAIT_MS && this.#isIdle && !(await this.#waitForJob(queues)))
			return true;
		const requested = queues.reduce((sum, slots) => sum + slots.capacity, 0);
		const claimedCount = await this.#sendClaim(queues, wait);
		// jobq.wait() works neither at a router nor in a transaction block.
		const canWaitLong = !this.isRouter && !this.#connection.overridesIsolation;
		this.#isIdle = claimedCount === 0 && wait === CLAIM_WAIT_MS && canWaitLong;
		if (claimedCount === 0 && wait === 0) await this.#sleepUntilWoken(performance.now());
		// If several jobs have come since the last claim, and none is left, each call would bring
		// only a few. A short pause saves the worker and the server most of these calls.
		else if (
			claimedCount > 1 &&
			claimedCount < Math.min(requested, SMALL_CLAIM_JOBS) &&
			!this.#hitByteLimit
		) {
			await sleep(SMALL_CLAIM_DELAY_MS);
		}
		return true;
	}

	// No job of this worker can enqueue another one now, so empty queues are its end.
	async #claimOrExit() {
		const queues = this.#queues;
		const available = queues.filter((slots) => slots.capacity > 0);
		for (let first = 0; first < available.length; first += MAX_CLAIM_QUEUES) {
			const claimedCount = await this.#sendClaim(
				available.slice(first, first + MAX_CLAIM_QUEUES),
				0,
			);
			if (claimedCount > 0 || this.claimed.size > 0 || queues !== this.#queues) return true;
		}
		const queueError = available.find((slots) => slots.lastError)?.lastError;
		if (queueError) this.#stopWorker(new Error(queueError));
		if (queueError || available.length < this.#queues.length) return false;
		const names = arrayLiteral(available.map((slots) => slots.name));
		if ((await this.#connection.query(HELD_BACK_SQL, [names], RESPONSE_TIMEOUT_MS)).length > 0)
			await sleep(100);
		else if (queues === this.#queues) this.#limits.markReached('all queues are empty');
		return true;
	}

	// Waits without a snapshot, and so can wait for long. Returns whether a claim is worth trying.
	async #waitForJob(queues: QueueSlots[]): Promise<boolean> {
		// Other clients of a pooler may be waiting for the session.
		const wait = this.#connection.behindPooler ? CLAIM_WAIT_MS : IDLE_WAIT_MS;
		this.#idleWaitQueues = this.#queues;
		try {
			const [[queue]] = await this.#connection.query(
				'CALL jobq.wait($1, $2, $3, NULL)',
				[arrayLiteral(queues.map((slots) => slots.name)), `${wait} ms`, this.#groups],
				wait + RESPONSE_TIMEOUT_MS,
			);
			return queue !== null && this.claiming && this.#idleWaitQueues === this.#queues;
		} catch (caught) {
			const error = caught as QueryError;
			this.#isIdle = false; // the next claim finds out what is wrong, and with which queue
			if (error.disconnected || error.code === '57014') throw error;
			return false;
		} finally {
			this.#idleWaitQueues = null;
		}
	}

	async #sendClaim(queues: QueueSlots[], wait: number): Promise<number> {
		for (const slots of queues) slots.claimIsStale = slots.pendingCoolDowns > 0;
		const capacities = queues.map((slots) => Math.min(slots.capacity, MAX_CLAIM_JOBS));
		const maxJobs = Math.min(
			capacities.reduce((sum, capacity) => sum + capacity, 0),
			MAX_CLAIM_JOBS,
			this.#limits.jobsLeft,
		);
		try {
			return await this.#connection.query(
				CLAIM_SQL,
				[
					arrayLiteral(queues.map((slots) => slots.name)),
					maxJobs,
					this.#name,
					`${Math.round(wait)} ms`,
					`{${capacities.join()}}`,
					`{${queues.map((slots) => slots.groupBatchSize).join()}}`,
					this.#groups,
				],
				wait + RESPONSE_TIMEOUT_MS,
				(rows) => this.#handleClaimResponse(rows[0][0], queues),
			);
		} catch (caught) {
			const error = caught as QueryError;
			if (error.disconnected || error.code === '57014') throw error;
			await this.#findFailingQueues(queues, error);
			return 0;
		}
	}

	// Starts the jobs of a claim, and returns their number.
	#handleClaimResponse(text: string | null, queues: QueueSlots[]): number {
		const now = performance.now();
		this.lastClaimAt = now;
		for (const slots of queues) slots.lastError = null;
		if (text === null) return 0;
		this.#hitByteLimit = text.length >= MAX_CLAIM_BYTES;
		const { elapsed, rows } = parseClaim(text);
		// The answer can have waited in the network, or for a frozen process. So leases and
		// timeouts count from when the claim was sent, plus its time in the server before the jobs.
		const claimedAt = Math.min(this.#connection.sentAt + elapsed, now);
		this.#onClaimed(this.#createRuns(rows, queues, claimedAt), text.length / rows.length, now);
		return rows.length;
	}

	// One refused queue, for example a dropped one, must not keep the others from being served.
	async #findFailingQueues(queues: QueueSlots[], error: QueryError): Promise<void> {
		if (queues.length > 1) {
			for (const slots of queues) {
				if (this.#limits.jobsLeft > 0 && slots.capacity > 0)
					await this.#sendClaim([slots], 0);
			}
			return;
		}
		const [slots] = queues;
		const problem = `cannot claim jobs from queue "${slots.name}": ${describeError(error)}`;
		if (problem !== slots.lastError) this.#log.write('error', problem, { queue: slots.name });
		slots.lastError = problem;
		slots.retryAt = performance.now() + QUEUE_RETRY_DELAY_MS;
	}

	// A job goes back before its handler has begun, and with it the later jobs of its group lease.
	discountJobs(run: JobRun): void {
		for (let current: JobRun | null = run; current; current = current.nextInGroup) {
			if (this.#hasHandler(current)) this.#limits.discountJob();
		}
	}

	// Makes the runs of a claim. Of a group lease, it returns only the first one.
	#createRuns(rows: ClaimRow[], queues: QueueSlots[], claimedAt: number): JobRun[] {
		const runs = [];
		let last: JobRun | null = null;
		for (const row of rows) {
			const run = new JobRun(row, claimedAt);
			if (queues.length === 1) run.queue = queues[0];
			else if (last?.queueName === run.queueName) run.queue = last.queue;
			else run.queue = queues.find((slots) => slots.matches(run.queueName))!;
			if (this.#hasHandler(run)) this.#limits.claimedJobs++;
			this.claimed.add(run);
			if (last !== null && run.groupKey !== null && last.token === run.token) {
				last.nextInGroup = run;
				run.hasPredecessor = true;
			} else {
				runs.push(run);
			}
			last = run;
			this.#nextHeartbeatAt = Math.min(
				this.#nextHeartbeatAt,
				claimedAt + this.#renewalInterval(run),
			);
		}
		return runs;
	}

	#renewalInterval(run: JobRun): number {
		return Math.min(run.leaseDuration / 3, this.#heartbeatInterval);
	}

	async #heartbeat(now: number): Promise<void> {
		const runs = [...this.claimed];
		const rows = await this.#connection.query(
			EXTEND_LEASES_SQL,
			[`{${runs.map((run) => run.id).join()}}`, `{${runs.map((run) => run.token).join()}}`],
			RESPONSE_TIMEOUT_MS,
		);
		// Counting from the response leaves time for claims, however short the interval is.
		let next = performance.now() + this.#heartbeatInterval;
		for (const run of runs) {
			run.leaseExpiresAt = now + run.leaseDuration;
			next = Math.min(next, now + run.leaseDuration / 3);
		}
		this.#nextHeartbeatAt = next;
		for (const [ord, status] of rows) {
			const run = runs[Number(ord) - 1];
			if (status === 'drain') run.draining = true;
			else if (status === 'cancel') run.abort('cancelled');
			else if (!run.finished) this.#onLeaseLost(run);
		}
	}

	// Ends run(), whatever jobs are still claimed.
	close() {
		this.claiming = false;
		this.claimed.clear();
		this.wake();
	}
}
