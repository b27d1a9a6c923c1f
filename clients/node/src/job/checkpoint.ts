// A job's checkpoint is stored as a step with a reserved name, which each save replaces.

import { isDeepStrictEqual } from 'util';
import type { Lifecycle } from './lifecycle';
import { restoreSaved, serializeSaved } from './saved-value';
import { enclosingScopes, type Scope } from './step-scopes';

export const CHECKPOINT_STEP = 'jobq.checkpoint';

// Returns the JSON text for the arguments of job.saveCheckpoint().
export function serializeCheckpoint(value?: unknown, ...extra: unknown[]): string {
	if (extra.length > 0)
		throw new TypeError(
			'saveCheckpoint() takes a single value: unlike steps, checkpoints are not named',
		);
	return serializeSaved(value, 'checkpoint');
}

// The checkpoint as one call of a handler sees it.
export class Checkpoint {
	stored: unknown; // the parsed JSON, which the handler cannot mutate
	#value: unknown;
	#lifecycle;
	#readers = new Set<Scope | null>(); // who has read the current value; null is the handler
	#outdatedReaders = new Set<Scope | null>(); // who has read a value that was then replaced

	constructor(lifecycle: Lifecycle, stored: unknown) {
		this.#lifecycle = lifecycle;
		this.stored = stored;
		this.#value = restoreSaved(stored);
	}

	read(): unknown {
		this.#readers.add(this.#lifecycle.scopes.current);
		return this.#value;
	}

	onSaved(stored: unknown): void {
		if (this.#readers.size > 0 && !isDeepStrictEqual(stored, this.stored)) {
			for (const reader of this.#readers) this.#outdatedReaders.add(reader);
			this.#readers.clear();
		}
		this.stored = stored;
		this.#value = restoreSaved(stored);
	}

	// Whether the caller has resumed from the checkpoint and advanced it. If so, it probably means
	// a new wait, and must not get an old one's signal. A step that does not enclose the caller can
	// read the checkpoint safely, because replays skip it.
	get hasMovedOn(): boolean {
		const callers = [null, ...enclosingScopes(this.#lifecycle.scopes.current)];
		return callers.some((caller) => this.#outdatedReaders.has(caller));
	}

	refuseReplay(wait: string): void {
		this.#lifecycle.failures.failFatally(
			`wait "${wait}" already finished in an earlier run, and the checkpoint has changed ` +
				'since. If this is a new wait, start each round of the loop with it, put the ' +
				"cursor in its name and in the steps' names, and name its signal in anyOf. If it " +
				'follows a loop that saves checkpoints, put that loop inside a step',
		);
	}
}
