// Tracks a queue's concurrency slots, and decides how many more jobs to claim.

import type { JobChunk, ChunkMember } from './chunk';

const PREFETCH_WINDOW_MS = 20; // prefetch as many jobs as we expect to start within this time
const MAX_PREFETCH_BYTES = 4e6; // per queue
const RATE_SAMPLE_MS = 5;
const MIN_CLAIM_WAIT_MS = 20;
const MIN_PAUSE_MS = 1000; // how long to skip a queue after a failed claim
const MAX_PAUSE_MS = 10000;
const POOL_ERROR_TTL_MS = 30000; // longer than the server's delay for a job without a transaction
// How long different jobs must have gone without a transaction before their slots rest, and before
// health() reports it.
const REST_AFTER_MS = 1000;
const POOL_ERROR_AFTER_MS = 5000;
const POOL_ERROR_JOBS = 10; // fewer failing jobs are no reason to report the worker unhealthy
const MAX_LOGGED_QUEUES = 10;
const MAX_QUEUE_NAMES = 1000; // the server's limit for one claim

// Returns whether name matches the queue, either exactly or as a prefix pattern such as "mail*".
export const matchesQueue = (name: string, queue: string) =>
	name === queue || (name.endsWith('*') && queue.startsWith(name.slice(0, -1)));

// Returns whether two queue names or patterns have a queue in common.
export const overlaps = (a: string, b: string) => matchesQueue(a, b) || matchesQueue(b, a);

// Returns the queues to process for these definitions, without those that a pattern already covers.
export function queuesOf(definitions: { queue: string }[]): string[] {
	const names = [...new Set(definitions.map(({ queue }) => queue))];
	return names.filter(
		(name) => !names.some((other) => other !== name && matchesQueue(other, name)),
	);
}

// Validates a worker's queues, and returns a map from each name or pattern to its concurrency.
export function parseQueueLimits(queues: Record<string, number> | undefined): Map<string, number> {
	if (typeof queues !== 'object' || queues === null || Symbol.iterator in queues) {
		throw new TypeError(
			'queues must map queue names to their concurrency, such as { mail: 10 }',
		);
	}
	const names = Object.keys(queues);
	if (names.length > MAX_QUEUE_NAMES) {
		throw new RangeError(
			`a worker can name at most ${MAX_QUEUE_NAMES} queues, not ${names.length}: use a ` +
				'pattern such as "mail*" to match more',
		);
	}
	for (const [name, limit] of Object.entries(queues)) {
		if (!Number.isInteger(limit) || limit < 1) {
			const actual = typeof limit === 'string' ? `the string "${String(limit)}"` : limit;
			throw new RangeError(
				`the concurrency of queue "${name}" must be a positive integer, not ${actual}`,
			);
		}
		const other =
			name.endsWith('*') &&
			names.find((candidate) => candidate !== name && matchesQueue(name, candidate));
		if (other)
			throw new TypeError(`queues "${name}" and "${other}" overlap: remove one of them`);
	}
	return new Map(Object.entries(queues));
}

// Lists the first few queues with their concurrency, for the log.
export function describeQueues(queues: QueueSlots[]): string {
	const parts = queues
		.slice(0, MAX_LOGGED_QUEUES)
		.map(({ name, limit }) => `${name} (${limit} ${limit === 1 ? 'slot' : 'slots'})`);
	if (queues.length > MAX_LOGGED_QUEUES)
		parts.push(`and ${queues.length - MAX_LOGGED_QUEUES} more`);
	return parts.join(', ') || 'none';
}

interface WaitingJob extends ChunkMember {
	readonly crashUsesAttempt: boolean;
	waitingSince: number;
}

// Run is the type of the waiting jobs. Code that never handles those jobs can omit it.
export class QueueSlots<Run extends WaitingJob = WaitingJob> {
	readonly name: string;
	retryAt = 0; // after a failed claim, skip the queue until this time
	lastError: string | null = null; // why the last claim failed
	busy = 0;
	chunkSize = 1; // maximum jobs per slot
	openChunks = new Set<JobChunk<Run>>(); // chunks that hold a slot and are still filling
	pendingCoolDowns = 0; // queue cool-downs that have not reached the server yet
	// The last claim raced with a cool-down, so its jobs must be released instead of started.
	claimIsStale = false;
	limit; // the concurrency, or 0 once the queue has been removed from the worker
	#maxPrefetch;
	#ready: Run[] = []; // jobs waiting for a slot; only the first job of each group lease
	#readyHead = 0;
	#finishRate = 0; // recent throughput, in jobs per millisecond
	#finishedInSample = 0;
	#sampleStartedAt = 0;
	#meanJobSize = 1; // moving average that rises immediately and decays slowly
	#meanRunTime: number | null = null; // moving average, in milliseconds
	#lastStartAt = 0;
	#crashUsesAttempt = false; // true of the latest job, so probably of the next ones too
	#lastPause = 0; // 0 unless the last claim failed
	#poolError: { message: string; at: number } | null = null;
	#failedJobs = new Set<string>(); // since the last transaction, up to POOL_ERROR_JOBS
	#lastTransactionAt = -Infinity;

	constructor(name: string, limit: number, maxPrefetch: number) {
		this.name = name;
		this.limit = limit;
		this.#maxPrefetch = maxPrefetch;
	}

	matches(queue: string): boolean {
		return matchesQueue(this.name, queue);
	}

	// True while no job may start: during a cool-down, or after the queue has been removed.
	get closed() {
		return this.pendingCoolDowns > 0 || this.limit === 0;
	}

	get waiting() {
		return this.#ready.length - this.#readyHead;
	}

	// When the oldest waiting job arrived, or Infinity if there is none.
	get waitingSince() {
		return this.#ready[this.#readyHead]?.waitingSince ?? Infinity;
	}

	// Why the worker currently fails to claim or start this queue's jobs, or null.
	get problem(): string | null {
		const error = this.#poolError;
		const isRecent = error !== null && performance.now() - error.at < POOL_ERROR_TTL_MS;
		return this.lastError ?? (isRecent ? error.message : null);
	}

	// Whether claims have been failing for so long that the pause has stopped growing.
	get keepsFailing() {
		return this.#lastPause === MAX_PAUSE_MS;
	}

	recordClaim(): void {
		this.lastError = null;
		this.#lastPause = 0;
	}

	// Skips the queue after a failed claim, for twice as long each time.
	pause(now: number): void {
		this.#lastPause = Math.min(Math.max(this.#lastPause * 2, MIN_PAUSE_MS), MAX_PAUSE_MS);
		this.retryAt = now + this.#lastPause;
	}

	recordTransaction(): void {
		this.#lastTransactionAt = performance.now();
		if (this.#failedJobs.size > 0) this.#failedJobs.clear();
		this.#poolError = null;
	}

	// Records that a job could not get its transaction, and returns whether its slot should rest.
	//
	// One job may be at fault itself, but if different jobs fail in a row, we suspect the pool. The
	// rest is short, because they could also be the jobs of one deleted tenant.
	recordTransactionError(jobId: string, reason: string): boolean {
		const now = performance.now();
		if (this.#failedJobs.size < POOL_ERROR_JOBS) this.#failedJobs.add(jobId);
		const streak = this.#failedJobs.size;
		if (streak === POOL_ERROR_JOBS && now - this.#lastTransactionAt > POOL_ERROR_AFTER_MS) {
			const message = `cannot begin transactions for queue "${this.name}": ${reason}`;
			this.#poolError = { message, at: now };
		}
		return streak > 1 && now - this.#lastTransactionAt > REST_AFTER_MS;
	}

	get #maxWaiting() {
		// If the worker were killed, prefetched jobs would use an attempt without having started.
		if (this.#crashUsesAttempt) return 0;
		return Math.min(this.#maxPrefetch, MAX_PREFETCH_BYTES / this.#meanJobSize);
	}

	get prefetch() {
		return Math.floor(Math.min(this.#finishRate * PREFETCH_WINDOW_MS, this.#maxWaiting));
	}

	// How many jobs to claim now. A free slot can always take a whole group lease.
	get capacity() {
		if (this.closed) return 0;
		let capacity = (this.limit - this.busy) * this.chunkSize;
		for (const chunk of this.openChunks) capacity += chunk.capacity;
		const minimum = this.busy < this.limit ? this.groupBatchSize : 0;
		return Math.max(capacity + this.prefetch - this.waiting, minimum);
	}

	// How many jobs to claim per group lease: as many as one slot can run within the prefetch
	// window.
	//
	// The estimate is based on run time rather than measured throughput. A group has to wait for a
	// commit after each lease, so small batches would lower the throughput, which in turn would
	// keep the batches small.
	get groupBatchSize() {
		const prefetchable = Math.min(
			PREFETCH_WINDOW_MS / (this.#meanRunTime ?? Infinity),
			this.#maxWaiting + 1,
		);
		return Math.min(64, Math.max(this.chunkSize, Math.floor(prefetchable)));
	}

	// Estimates the milliseconds until a slot is free. If jobs are running longer than usual, we
	// assume that they are halfway done.
	timeUntilFreeSlot(now: number): number {
		return Math.max(
			(this.#meanRunTime ?? 0) / this.limit,
			now - this.#lastStartAt,
			MIN_CLAIM_WAIT_MS,
		);
	}

	add(run: Run, size: number, now: number): void {
		run.waitingSince = now;
		this.#crashUsesAttempt = run.crashUsesAttempt;
		this.#ready.push(run);
		this.#meanJobSize = Math.max(size, this.#meanJobSize + (size - this.#meanJobSize) / 16);
	}

	// Assigns a slot to the next waiting job. Returns undefined if there is no job or no free slot.
	take(now: number): Run | undefined {
		if (this.busy >= this.limit || this.#readyHead === this.#ready.length) return undefined;
		const run = this.#ready[this.#readyHead++];
		// Compact the array periodically, because under load it never empties.
		if (this.#readyHead * 2 >= this.#ready.length) {
			this.#ready = this.#ready.slice(this.#readyHead);
			this.#readyHead = 0;
		}
		this.busy++;
		this.#lastStartAt = now;
		return run;
	}

	// Calls take() for each waiting job, and removes the jobs for which it returns true.
	takeMatching(take: (run: Run) => boolean): void {
		this.#ready = this.#ready.slice(this.#readyHead).filter((run) => !take(run));
		this.#readyHead = 0;
	}

	// Removes and returns all waiting jobs, for the caller to release. Prefetching stops until jobs
	// are finishing quickly again.
	takeAll() {
		this.#finishRate = 0;
		const runs = this.#ready.slice(this.#readyHead);
		this.#ready = [];
		this.#readyHead = 0;
		return runs;
	}

	recordRunTime(now: number, runTime: number): void {
		this.#finishedInSample++;
		this.#meanRunTime =
			this.#meanRunTime === null
				? runTime
				: this.#meanRunTime + (runTime - this.#meanRunTime) / 8;
		const elapsed = now - this.#sampleStartedAt;
		if (elapsed < RATE_SAMPLE_MS) return;
		this.#finishRate += (this.#finishedInSample / elapsed - this.#finishRate) / 3;
		this.#finishedInSample = 0;
		this.#sampleStartedAt = now;
	}
}
