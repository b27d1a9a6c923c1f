// Tracks a queue's concurrency slots, and decides how many more jobs to claim.

import type { Chunk } from './chunk';
import type { Run } from './run';

const PREFETCH_MS = 20; // jobs are claimed that will start within this time
const MAX_PREFETCH_BYTES = 4e6; // per queue
const SAMPLE_MS = 5;
const SHORTEST_WAIT = 20;
const MAX_DESCRIBED = 10;

// Whether the name is that of the queue, or a pattern that stands for it.
export const covers = (name: string, queue: string) =>
	name === queue || (name.endsWith('*') && queue.startsWith(name.slice(0, -1)));

// Validates a worker's queues, and returns a map from each name or pattern to its concurrency.
export function limitsOf(queues: Record<string, number> | undefined): Map<string, number> {
	if (typeof queues !== 'object' || queues === null || Symbol.iterator in queues) {
		throw new TypeError(
			'queues must map queue names to their concurrency, such as { mail: 10 }',
		);
	}
	const names = Object.keys(queues);
	for (const [name, limit] of Object.entries(queues)) {
		if (!Number.isInteger(limit) || limit < 1) {
			const given = typeof limit === 'string' ? `the string "${String(limit)}"` : limit;
			throw new RangeError(
				`the concurrency of queue "${name}" must be a positive integer, not ${given}`,
			);
		}
		const other = name.endsWith('*') && names.find((one) => one !== name && covers(name, one));
		if (other)
			throw new TypeError(`queues "${name}" and "${other}" overlap: remove one of them`);
	}
	return new Map(Object.entries(queues));
}

// Lists the first few queues with their concurrency, for the log.
export function describeQueues(queues: Slots[]): string {
	const parts = queues
		.slice(0, MAX_DESCRIBED)
		.map(({ name, limit }) => `${name} (${limit} ${limit === 1 ? 'slot' : 'slots'})`);
	if (queues.length > MAX_DESCRIBED) parts.push(`and ${queues.length - MAX_DESCRIBED} more`);
	return parts.join(', ') || 'none';
}

export class Slots {
	readonly name: string;
	retryAt = 0; // the queue has refused a claim and is left alone until then
	problem: string | null = null; // why it has refused
	busy = 0;
	chunkSize = 1; // how many jobs one slot can take
	gathering = new Set<Chunk>(); // chunks that have a slot, and wait for more jobs
	cooling = 0; // cool-downs of the queue that the server does not have yet
	stale = false; // one has begun since the last claim was sent, so its jobs must not start
	limit; // the concurrency, or 0 once the queue has been removed from the worker
	#maxPrefetch;
	#ready: Run[] = []; // claimed jobs that have no slot yet; of a group lease, only the first
	#first = 0;
	#rate = 0; // jobs per millisecond that have ended lately
	#ended = 0;
	#since = 0;
	#bytes = 1; // of a job, the mean; it rises at once, and falls slowly
	#runTime: number | null = null; // of a job, the mean in milliseconds
	lastStart = 0;

	constructor(name: string, limit: number, maxPrefetch: number) {
		this.name = name;
		this.limit = limit;
		this.#maxPrefetch = maxPrefetch;
	}

	matches(queue: string): boolean {
		return covers(this.name, queue);
	}

	// True while no job may start: during a cool-down, or after the queue has been removed.
	get closed() {
		return this.cooling > 0 || this.limit === 0;
	}

	get waiting() {
		return this.#ready.length - this.#first;
	}

	get #mostWaiting() {
		return Math.min(this.#maxPrefetch, MAX_PREFETCH_BYTES / this.#bytes);
	}

	get prefetch() {
		return Math.floor(Math.min(this.#rate * PREFETCH_MS, this.#mostWaiting));
	}

	// How many jobs to claim now. A free slot can always take a whole group lease.
	get capacity() {
		if (this.closed) return 0;
		let room = (this.limit - this.busy) * this.chunkSize;
		for (const chunk of this.gathering) room += chunk.room;
		const least = this.busy < this.limit ? this.groupBatch : 0;
		return Math.max(room + this.prefetch - this.waiting, least);
	}

	// How many jobs of one group a slot can run within the same time. It must not follow the rate:
	// a group waits for a commit after each lease, so short leases would keep the rate low.
	get groupBatch() {
		const quick = Math.min(PREFETCH_MS / (this.#runTime ?? Infinity), this.#mostWaiting + 1);
		return Math.min(64, Math.max(this.chunkSize, Math.floor(quick)));
	}

	// When one of the busy slots will probably be free, in milliseconds from now. Jobs that run
	// longer than usual are expected to run as long again.
	nextFree(now: number): number {
		return Math.max((this.#runTime ?? 0) / this.limit, now - this.lastStart, SHORTEST_WAIT);
	}

	add(run: Run, size: number, now: number): void {
		if (this.waiting === 0) this.lastStart = now;
		this.#ready.push(run);
		this.#bytes = Math.max(size, this.#bytes + (size - this.#bytes) / 16);
	}

	// The next job that gets a slot, or undefined.
	take(now: number): Run | undefined {
		if (this.busy >= this.limit || this.#first === this.#ready.length) return undefined;
		const run = this.#ready[this.#first++];
		// Under load, the array is never used up.
		if (this.#first * 2 >= this.#ready.length) {
			this.#ready = this.#ready.slice(this.#first);
			this.#first = 0;
		}
		this.busy++;
		this.lastStart = now;
		return run;
	}

	// Offers each job that has no slot yet to the function, which says whether it has taken it.
	offer(take: (run: Run) => boolean): void {
		this.#ready = this.#ready.slice(this.#first).filter((run) => !take(run));
		this.#first = 0;
	}

	// All jobs that have no slot yet; they are to be released. No more are prefetched until jobs
	// end quickly again.
	takeAll() {
		this.#rate = 0;
		const runs = this.#ready.slice(this.#first);
		this.#ready = [];
		this.#first = 0;
		return runs;
	}

	count(now: number, runTime: number): void {
		this.#ended++;
		this.#runTime =
			this.#runTime === null ? runTime : this.#runTime + (runTime - this.#runTime) / 8;
		const past = now - this.#since;
		if (past < SAMPLE_MS) return;
		this.#rate += (this.#ended / past - this.#rate) / 3;
		this.#ended = 0;
		this.#since = now;
	}
}
