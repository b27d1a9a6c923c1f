// Selects a job's handler. See "How a handler is chosen" in doc/reference/workers.md.

import type { MaybeObject } from '../db/types';
import { LIMITS, type Registration } from '../job/handlers';
import type { JobRun } from './claimed-job';
import { matchesQueue } from './slots';

// Returns whether this is a dead-letter job, whose jobq_origin header refers to another job in
// another queue. A redriven job has that header too, but it refers to the job itself.
function isDeadLetter(run: JobRun): boolean {
	const origin = run.headers?.jobq_origin as MaybeObject;
	if (!origin) return false;
	return String(origin.job_id) !== run.id && origin.queue !== run.queue;
}

type Named = Pick<Registration, 'name' | 'queue' | typeof LIMITS>;

// jobq._dequeue_any() repeats this choice to apply the handlers' limits, so keep the two in sync.
export class HandlerRegistry<Entry extends Named = Registration> {
	#byQueue = new Map<string, Map<string, Entry>>();
	#patterns: string[] = []; // longest first
	#limits: string | null | undefined; // undefined until it is needed

	add(definition: Entry): void {
		const { queue, name } = definition;
		if (queue.endsWith('*') && !this.#byQueue.has(queue))
			this.#patterns = [...this.#patterns, queue].sort((a, b) => b.length - a.length);
		this.#byQueue.getOrInsert(queue, new Map()).set(name, definition);
		this.#limits = undefined;
	}

	get all() {
		return [...this.#byQueue.values()].flatMap((byName) => [...byName.values()]);
	}

	// The handlers argument of jobq._dequeue_any(), which is null if no handler has a limit.
	get limits(): string | null {
		if (this.#limits === undefined) this.#limits = this.#serializeLimits();
		return this.#limits;
	}

	#serializeLimits(): string | null {
		const hasLimit = ({ [LIMITS]: limits }: Entry) =>
			limits.max_attempts !== undefined || limits.timeout !== undefined;
		if (!this.all.some(hasLimit)) return null;
		const limitsByName = (byName: Map<string, Entry>) =>
			Object.fromEntries([...byName].map(([name, entry]) => [name, entry[LIMITS]]));
		const queues = [...this.#byQueue].map(([queue, byName]) => [queue, limitsByName(byName)]);
		return JSON.stringify(Object.fromEntries(queues));
	}

	get(name: string, queue: string): Entry | undefined {
		return this.#byQueue.get(queue)?.get(name);
	}

	// Finds the handler for a job. A dead-letter job has the same name as the job that failed, so
	// it must not fall back to a pattern's handler, which could repeat the original work.
	forJob(run: JobRun): Entry | undefined {
		const handlers = this.#byQueue.get(run.queue);
		const own = handlers?.get(run.name) ?? handlers?.get('*');
		if (own) return own;
		if (isDeadLetter(run)) return handlers?.size === 1 ? [...handlers.values()][0] : undefined;
		for (const pattern of this.#patterns) {
			if (!matchesQueue(pattern, run.queue)) continue;
			const match = this.get(run.name, pattern) ?? this.get('*', pattern);
			if (match) return match;
		}
		return undefined;
	}

	// Describes a job that forJob() has no handler for, and what to do about it.
	explainMissing(run: JobRun): string {
		const problem = `no handler for jobs named "${run.name ?? ''}"`;
		const other = this.all.find(({ name }) => name === run.name);
		if (!other)
			return `${problem}. Check the job name, or register a handler with worker.handle()`;
		const cure = isDeadLetter(run)
			? 'a dead-letter queue needs its own handler'
			: 'register it for this queue too, or for a pattern that matches both';
		return (
			`${problem} in queue "${run.queue}". The handler for queue "${other.queue}" does not ` +
			`serve it: ${cure}`
		);
	}
}
