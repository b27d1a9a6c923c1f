// Stores the result of a step. If that can never succeed, the job must not be retried, because each
// attempt would repeat the step's side effects.

import { sqlstate } from '../db/database';
import * as json from '../db/json';

// The part of a job's state that remembers a result that could not be stored.
interface StepState {
	stepError: Error | null;
}

// Errors that a retry cannot fix: invalid data, an exceeded PostgreSQL limit, too many steps, or an
// oversized result.
const PERMANENT_SQLSTATES = /^(22|54|JQ003|JQ004)/;

export function serializeStepResult(result: unknown): string {
	const text = json.stringify(result ?? null);
	if (text === undefined)
		throw new TypeError(`a value of type ${typeof result} is not JSON-serializable`);
	return text;
}

// Returns a placeholder that throws the error when serialized, so that storeStep() reports it.
export function unserializableValue(error: unknown): object {
	return {
		toJSON() {
			throw error;
		},
	};
}

// Saves the error in run.stepError, so that the job fails even if the handler catches the error.
function recordStepError(run: StepState, name: string, cause: unknown): Error {
	const text = `step "${name}" ran, but its result cannot be stored, so the job is not retried`;
	return (run.stepError ??= new Error(`${text}: ${(cause as Error)?.message}`, { cause }));
}

// Calls store() with the result's JSON text. Returns the result as later attempts will see it.
export async function storeStep(
	run: StepState,
	name: string,
	result: unknown,
	store: (text: string) => unknown,
): Promise<unknown> {
	let text, stored;
	try {
		text = serializeStepResult(result);
		stored = json.parse(text);
	} catch (error) {
		throw recordStepError(run, name, error);
	}
	try {
		await store(text);
	} catch (error) {
		throw PERMANENT_SQLSTATES.test(sqlstate(error)) ? recordStepError(run, name, error) : error;
	}
	return stored;
}
