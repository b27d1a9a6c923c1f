// Selects a job's handler. See "How a handler is chosen" in doc/reference/workers.md.

import type { MaybeObject } from '../db/types';
import type { Registration } from '../job/handlers';
import type { JobRun } from './claimed-job';
import { matchesQueue } from './slots';

// Returns whether this is a dead-letter job, whose jobq_origin header refers to another job in
// another queue. A redriven job has that header too, but it refers to the job itself.
function isDeadLetter(run: JobRun): boolean {
	const origin = run.headers?.jobq_origin as MaybeObject;
	if (!origin) return false;
	return String(origin.job_id) !== run.id && origin.queue !== run.queue;
}

export class HandlerRegistry<Entry extends { name: string; queue: string } = Registration> {
	#byQueue = new Map<string, Map<string, Entry>>();
	#firstQueue = new Map<string, string>(); // job name -> first queue it was registered for

	add(definition: Entry): void {
		const { queue, name } = definition;
		if (!this.#byQueue.has(queue)) this.#byQueue.set(queue, new Map());
		this.#byQueue.get(queue)!.set(name, definition);
		if (!this.#firstQueue.has(name)) this.#firstQueue.set(name, queue);
	}

	get all() {
		return [...this.#byQueue.values()].flatMap((byName) => [...byName.values()]);
	}

	// If queue is omitted, returns the first definition that was registered with this name.
	get(name: string, queue = this.#firstQueue.get(name)): Entry | undefined {
		return queue === undefined ? undefined : this.#byQueue.get(queue)?.get(name);
	}

	// Finds the handler for a job. A dead-letter job has the same name as the job that failed, so
	// it must not fall back to another queue's handler, which would repeat the original work.
	forJob(run: JobRun): Entry | undefined {
		const queueHandlers = this.#byQueue.get(run.queue);
		const exactMatch = queueHandlers?.get(run.name);
		if (exactMatch) return exactMatch;
		if (isDeadLetter(run))
			return queueHandlers?.size === 1
				? [...queueHandlers.values()][0]
				: queueHandlers?.get('*');
		return (run.name === '*' ? undefined : this.get(run.name)) ?? this.#catchAll(run.queue);
	}

	// Returns the '*' handler for this very queue, or else for the longest pattern that matches it.
	#catchAll(queue: string): Entry | undefined {
		let best = this.get('*', queue);
		if (best) return best;
		for (const [pattern, byName] of this.#byQueue) {
			const isLonger = pattern.length > (best?.queue.length ?? 0);
			if (isLonger && matchesQueue(pattern, queue)) best = byName.get('*') ?? best;
		}
		return best;
	}
}
