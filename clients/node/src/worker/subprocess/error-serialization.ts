// Serializes thrown values for sending between processes. A structured clone would lose an error's
// class, name and code.

import { inspect } from 'util';
import type { MaybeObject } from '../../db/types';
import { DETAIL_PROPERTIES, directCauses } from '../../job/error-text';
import { Snooze, Discard, RetryIn, LeaseEnded, Suspended, WorkflowError } from '../../job/outcomes';

export type SerializedError =
	string | { classIndex: number; properties: Record<string, unknown>; causes: SerializedError[] };

const ERROR_CLASSES: (new (argument: string) => Error)[] = [
	Snooze,
	Discard,
	RetryIn,
	LeaseEnded,
	Suspended,
	WorkflowError,
];
const COPIED_PROPERTIES = [
	'name',
	'message',
	'stack',
	'delay',
	'reason',
	'coolDown',
	...DETAIL_PROPERTIES,
];
const MAX_CAUSE_DEPTH = 10; // guards against circular causes

export function serializeError(thrown: unknown, depth = 0): SerializedError {
	if (typeof thrown === 'string') return thrown;
	const error = thrown as MaybeObject;
	if (typeof error?.stack !== 'string') return inspect(error);
	const isCopied = (name: string) => ['string', 'number', 'boolean'].includes(typeof error[name]);
	// A backoff function may need the application's own properties, such as retryAfter.
	const names = [...COPIED_PROPERTIES, ...Object.keys(error)].filter(isCopied);
	const inner = depth < MAX_CAUSE_DEPTH ? directCauses(error) : [];
	return {
		classIndex: ERROR_CLASSES.findIndex((errorClass) => error instanceof errorClass),
		properties: Object.fromEntries(names.map((name) => [name, error[name]])),
		causes: inner.map((cause) => serializeError(cause, depth + inner.length)),
	};
}

export function deserializeError(serialized: SerializedError): unknown {
	if (typeof serialized === 'string') return serialized;
	// Snooze and RetryIn require a delay, so pass a dummy. The copied properties overwrite it.
	const error = Object.assign(
		new (ERROR_CLASSES[serialized.classIndex] ?? Error)('0'),
		serialized.properties,
	);
	const causes = serialized.causes.map(deserializeError);
	if (causes.length > 1) error.errors = causes;
	else [error.cause] = causes;
	return error;
}
