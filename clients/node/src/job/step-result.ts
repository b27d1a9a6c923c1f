// Stores the result of a step. If that can never succeed, the job must not be retried, because each
// attempt would repeat the step's side effects.

import { sqlstate } from '../db/database';
import { UnstorableValue, messageOf, serializeValue } from '../db/storable';
import { WorkflowError } from './outcomes';

// Why a result cannot be stored. Unlike the error, the reason never includes the result's contents.
export interface Refusal {
	error: string;
	reason: string;
}

export type SerializedResult = { text: string } | Refusal;

// The part of a Lifecycle that we need.
interface Run {
	failures: { fatalError: Error | null };
}

const RESULT_ADVICE =
	'Return plain JSON values, or return nothing, as in async () => { await work(); }';

// Errors that a retry cannot fix: invalid data, an exceeded PostgreSQL limit, too many steps, or an
// oversized result.
const PERMANENT_SQLSTATES = /^(22|54|JQ003|JQ004)/;

// Serializes a job's result, or with serializeSaved(), a step's.
export function serializeResult(result: unknown, serialize = serializeValue): SerializedResult {
	try {
		return { text: serialize(result, 'result', RESULT_ADVICE) };
	} catch (error) {
		const reason =
			error instanceof UnstorableValue ? error.reason : 'serializing it threw an error';
		return { error: messageOf(error), reason };
	}
}

// Returns a placeholder that throws the error when serialized.
export function unserializableValue(error: unknown): object {
	return {
		toJSON() {
			throw error;
		},
	};
}

// Records a fatal error, so that the job fails even if the handler catches it.
function recordFatalError(run: Run, name: string, reason: string, cause?: unknown): Error {
	const text =
		`step "${name}" ran, but its result cannot be stored, so the job is not retried, and ` +
		'retrying it by hand runs the step again';
	return (run.failures.fatalError ??= new WorkflowError(
		`${text}: ${reason}`,
		cause ? { cause } : {},
	));
}

// Calls store() with the result's JSON text, and returns that text.
export async function storeStep(
	run: Run,
	name: string,
	result: SerializedResult,
	store: (text: string) => unknown,
): Promise<string> {
	if ('error' in result) throw recordFatalError(run, name, result.error);
	try {
		await store(result.text);
	} catch (error) {
		if (!PERMANENT_SQLSTATES.test(sqlstate(error))) throw error;
		throw recordFatalError(run, name, (error as Error).message, error);
	}
	return result.text;
}
