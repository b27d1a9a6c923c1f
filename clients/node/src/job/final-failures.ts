// Keeps the final failures of steps and child jobs the same on every replay.
//
// A failure is saved when the handler goes on from it, not when it happens. If nothing follows,
// nothing is saved, so retrying the dead job runs the failed step again.

import { sqlstate } from '../db/database';
import type { Awaitable, MaybeObject } from '../db/types';
import { joinTruncated, suppressedErrors } from './error-text';
import { StepFailed } from './outcomes';
import { serializeResult, type SerializedResult } from './step-result';

// A failure is saved as a step of its own, which also restores the job's attempts.
export const FAILURE_PREFIX = 'jobq.failed:';

const MAX_MESSAGE_BYTES = 2000;
const IN_FAILED_TRANSACTION = '25P02';

// What jobq keeps on an error that a retry may not change, hidden from the handler.
export interface FinalFailure {
	original: unknown; // what the job's error will be if this one leaves the handler
	unsaved: unknown; // the value to save, or null if an earlier run has saved it
	mayRepeat: boolean; // whether the step runs again if the handler retries it at once
	isFinal: boolean; // whether the job dies if this error leaves the handler
	step?: string; // the step's qualified name, unless an earlier run has saved its failure
	hint?: string; // what to do about the dead job
	isHandled?: boolean; // the handler has gone on from it, which also makes it final
}

const FAILURE = Symbol('jobq.failure');

export function failureOf(error: unknown): FinalFailure | undefined {
	return (error as MaybeObject)?.[FAILURE] as FinalFailure | undefined;
}

export function setFailure<T extends object>(error: T, failure: FinalFailure): T {
	return Object.defineProperty(error, FAILURE, { value: failure, configurable: true });
}

// A step's failure is saved as its message, or as an object if it was interrupted.
type SavedFailure = string | { message: string; interrupted: true };

export const toSavedFailure = ({ message, interrupted }: StepFailed): SavedFailure =>
	interrupted ? { message, interrupted } : message;

export function fromSavedFailure(step: string, result: unknown): StepFailed {
	const saved = result as SavedFailure;
	if (typeof saved === 'string') return new StepFailed(step, saved);
	return new StepFailed(step, saved.message, saved.interrupted);
}

interface StepStore {
	saveStep(name: string, result: SerializedResult): Awaitable<string>;
}

function messageOf(error: unknown): string {
	const both = suppressedErrors(error).map(messageOf).filter(Boolean);
	if (both.length > 0) return both.join('; then its cleanup failed: ');
	const message = (error as Partial<Error> | null)?.message;
	return typeof message === 'string' ? message : typeof error === 'string' ? error : '';
}

// Returns the message of a step's error, in a form that can be stored without change.
export function failureMessage(error: unknown): string {
	return joinTruncated([messageOf(error) || 'the step failed'], MAX_MESSAGE_BYTES);
}

export class FinalFailures {
	#errors = new Map<string, Error>(); // by step name
	#saving: Promise<void> = Promise.resolve();
	#store;

	constructor(store: StepStore) {
		this.#store = store;
	}

	// Records a failure that the handler is about to receive, and returns its error.
	add(name: string, error: Error, failure: FinalFailure): Error {
		this.#errors.set(name, setFailure(error, failure));
		return error;
	}

	// Call this before a step starts. Throws its earlier failure, unless it may be retried.
	checkRetry(name: string): void {
		const error = this.#errors.get(name);
		const failure = failureOf(error);
		if (failure && (failure.isHandled || !failure.mayRepeat)) throw error!;
		this.#errors.delete(name);
	}

	// Call this before the handler goes on with a new step, a wait or a checkpoint.
	save(): Promise<void> {
		for (const [name, error] of this.#errors) {
			const failure = failureOf(error)!;
			if (failure.isHandled) continue;
			failure.isHandled = failure.isFinal = true;
			this.#saving = this.#saving.then(() => this.#saveOne(name, failure));
		}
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
