// Tracks a queue's concurrency slots, and decides how many more jobs to claim.

import type { JobChunk } from './chunk';
import type { JobRun } from './run';

const PREFETCH_WINDOW_MS = 20; // jobs are claimed that will start within this time
const MAX_PREFETCH_BYTES = 4e6; // per queue
const RATE_SAMPLE_MS = 5;
const MIN_CLAIM_WAIT_MS = 20;
const MAX_LOGGED_QUEUES = 10;

// Whether the name is that of the queue, or a pattern that stands for it.
export const matchesQueue = (name: string, queue: string) =>
	name === queue || (name.endsWith('*') && queue.startsWith(name.slice(0, -1)));

// Validates a worker's queues, and returns a map from each name or pattern to its concurrency.
export function parseQueueLimits(queues: Record<string, number> | undefined): Map<string, number> {
	if (typeof queues !== 'object' || queues === null || Symbol.iterator in queues) {
		throw new TypeError(
			'queues must map queue names to their concurrency, such as { mail: 10 }',
		);
	}
	const names = Object.keys(queues);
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

export class QueueSlots {
	readonly name: string;
	retryAt = 0; // the queue has refused a claim and is left alone until then
	lastError: string | null = null; // why it has refused
	busy = 0;
	chunkSize = 1; // how many jobs one slot can take
	openChunks = new Set<JobChunk>(); // chunks that have a slot, and wait for more jobs
	pendingCoolDowns = 0; // cool-downs of the queue that the server does not have yet
	claimIsStale = false; // one has begun since the last claim was sent, so its jobs must not start
	limit; // the concurrency, or 0 once the queue has been removed from the worker
	#maxPrefetch;
	#ready: JobRun[] = []; // claimed jobs that have no slot yet; of a group lease, only the first
	#readyHead = 0;
	#finishRate = 0; // jobs per millisecond that have ended lately
	#finishedInSample = 0;
	#sampleStartedAt = 0;
	#meanJobSize = 1; // of a job, the mean; it rises at once, and falls slowly
	#meanRunTime: number | null = null; // of a job, the mean in milliseconds
	lastStartAt = 0;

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

	get #maxWaiting() {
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

	// How many jobs of one group a slot can run within the same time. It must not follow the rate:
	// a group waits for a commit after each lease, so short leases would keep the rate low.
	get groupBatchSize() {
		const prefetchable = Math.min(
			PREFETCH_WINDOW_MS / (this.#meanRunTime ?? Infinity),
			this.#maxWaiting + 1,
		);
		return Math.min(64, Math.max(this.chunkSize, Math.floor(prefetchable)));
	}

	// When one of the busy slots will probably be free, in milliseconds from now. Jobs that run
	// longer than usual are expected to run as long again.
	timeUntilFreeSlot(now: number): number {
		return Math.max(
			(this.#meanRunTime ?? 0) / this.limit,
			now - this.lastStartAt,
			MIN_CLAIM_WAIT_MS,
		);
	}

	add(run: JobRun, size: number, now: number): void {
		if (this.waiting === 0) this.lastStartAt = now;
		this.#ready.push(run);
		this.#meanJobSize = Math.max(size, this.#meanJobSize + (size - this.#meanJobSize) / 16);
	}

	// The next job that gets a slot, or undefined.
	take(now: number): JobRun | undefined {
		if (this.busy >= this.limit || this.#readyHead === this.#ready.length) return undefined;
		const run = this.#ready[this.#readyHead++];
		// Under load, the array is never used up.
		if (this.#readyHead * 2 >= this.#ready.length) {
			this.#ready = this.#ready.slice(this.#readyHead);
			this.#readyHead = 0;
		}
		this.busy++;
		this.lastStartAt = now;
		return run;
	}

	// Offers each job that has no slot yet to the function, which says whether it has taken it.
	takeMatching(take: (run: JobRun) => boolean): void {
		this.#ready = this.#ready.slice(this.#readyHead).filter((run) => !take(run));
		this.#readyHead = 0;
	}

	// All jobs that have no slot yet; they are to be released. No more are prefetched until jobs
	// end quickly again.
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
