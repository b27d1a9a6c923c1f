// Carries a thrown value from one process to another. A structured clone would lose its class, its
// name and its code.

import { inspect } from 'util';
import { DETAILS } from './error-text';
import { Snooze, Discard, RetryIn, LeaseEnded } from './outcomes';
import type { MaybeObject } from './types';

export type PackedError =
	string | { kind: number; members: Record<string, unknown>; causes: PackedError[] };

const CLASSES: (new (argument: string) => Error)[] = [Snooze, Discard, RetryIn, LeaseEnded];
const MEMBERS = ['name', 'message', 'stack', 'delay', 'reason', 'coolDown', ...DETAILS];
const MAX_DEPTH = 10; // causes can form a circle

export function pack(thrown: unknown, depth = 0): PackedError {
	if (typeof thrown === 'string') return thrown;
	const error = thrown as MaybeObject;
	if (typeof error?.stack !== 'string') return inspect(error);
	const isCopied = (name: string) => ['string', 'number', 'boolean'].includes(typeof error[name]);
	// A backoff function may need the application's own properties, such as retryAfter.
	const names = [...MEMBERS, ...Object.keys(error)].filter(isCopied);
	const inner = depth < MAX_DEPTH ? [error.errors, error.cause].flat().filter(Boolean) : [];
	return {
		kind: CLASSES.findIndex((kind) => error instanceof kind),
		members: Object.fromEntries(names.map((name) => [name, error[name]])),
		causes: inner.map((cause) => pack(cause, depth + inner.length)),
	};
}

export function unpack(packed: PackedError): unknown {
	if (typeof packed === 'string') return packed;
	// Some classes need a delay. The members replace it.
	const error = Object.assign(new (CLASSES[packed.kind] ?? Error)('0'), packed.members);
	const causes = packed.causes.map(unpack);
	if (causes.length > 1) error.errors = causes;
	else [error.cause] = causes;
	return error;
}
