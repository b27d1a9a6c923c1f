// Keeps the final failures of steps and child jobs the same on every replay.
//
// A failure is saved when the handler goes on from it, not when it happens. If nothing follows,
// nothing is saved, so retrying the dead job runs the failed step again.

import { sqlstate } from '../db/database';
import type { Awaitable } from '../db/types';
import { joinTruncated } from './error-text';
import type { Lifecycle } from './lifecycle';
import type { ChildFailed, StepFailed } from './outcomes';
import { serializeResult, type SerializedResult } from './step-result';

// A failure is saved as a step of its own, which also restores the job's attempts.
export const FAILURE_PREFIX = 'jobq.failed:';

const MAX_MESSAGE_BYTES = 2000;
const IN_FAILED_TRANSACTION = '25P02';

export interface FinalFailure {
	error: StepFailed | ChildFailed; // what the handler receives
	original: unknown; // what the job's error will be if that leaves the handler
	unsaved: unknown; // the value to save, or null if an earlier run has saved it
	mayRepeat: boolean; // whether the step runs again if the handler retries it at once
}

interface StepStore {
	saveStep(name: string, result: SerializedResult): Awaitable<string>;
}

// Returns the message of a step's error, in a form that can be stored without change.
export function failureMessage(error: unknown): string {
	const message = (error as Partial<Error> | null)?.message;
	const text = typeof message === 'string' ? message : typeof error === 'string' ? error : '';
	return joinTruncated([text || 'the step failed'], MAX_MESSAGE_BYTES);
}

export class FinalFailures {
	#recent = new Map<string, FinalFailure>(); // those that the handler has not gone on from
	#handled = new Map<string, Error>(); // all others
	#saving: Promise<void> = Promise.resolve();
	#lifecycle;
	#store;

	constructor(lifecycle: Lifecycle, store: StepStore) {
		this.#lifecycle = lifecycle;
		this.#store = store;
	}

	// Records a failure that the handler is about to receive, and returns its error.
	add(name: string, failure: FinalFailure): Error {
		this.#recent.set(name, failure);
		return failure.error;
	}

	// Call this before a step starts. Throws its earlier failure, unless it may be retried.
	checkRetry(name: string): void {
		if (this.#handled.has(name)) throw this.#handled.get(name)!;
		const failure = this.#recent.get(name);
		if (failure?.mayRepeat === false) throw failure.error;
		this.#recent.delete(name);
	}

	// Call this before the handler goes on with a new step, a wait or a checkpoint.
	save(): Promise<void> {
		for (const [name, failure] of this.#recent) {
			this.#handled.set(name, failure.error);
			this.#lifecycle.markHandled(failure.error, failure.original);
			this.#saving = this.#saving.then(() => this.#saveOne(name, failure));
		}
		this.#recent.clear();
		return this.#saving;
	}

	async #saveOne(name: string, { original, unsaved }: FinalFailure): Promise<void> {
		if (unsaved === null) return;
		try {
			await this.#store.saveStep(FAILURE_PREFIX + name, serializeResult(unsaved));
		} catch (saveError) {
			// If the step's own SQL error has aborted the transaction, report that error.
			throw sqlstate(saveError) === IN_FAILED_TRANSACTION ? original : saveError;
		}
	}
}
