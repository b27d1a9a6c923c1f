// Awaits promises nested in a result and rejects generators, so that a job cannot complete before
// its work is done.

import { isGeneratorObject } from 'util/types';
import { throwIfOutcome } from './outcomes';
import type { MaybeObject } from './types';

const MAX_SEARCH_DEPTH = 4; // of the arrays and objects that are searched, which can form a circle

export const isPromise = (value: unknown): value is PromiseLike<unknown> =>
	typeof (value as MaybeObject)?.then === 'function';

// The members of an array or a plain object. A test runner can have its own Object.prototype.
function nestedValues(value: object): unknown[] {
	if (Array.isArray(value)) return value;
	const prototype: unknown = Object.getPrototypeOf(value);
	return prototype && Object.getPrototypeOf(prototype) ? [] : Object.values(value);
}

function hasPendingWork(value: unknown, depth: number): value is object {
	if (typeof value !== 'object' || value === null) return false;
	if (isPromise(value) || isGeneratorObject(value)) return true;
	return depth > 0 && nestedValues(value).some((member) => hasPendingWork(member, depth - 1));
}

function rethrow(error: unknown): unknown {
	throw error;
}

// Takes what a handler or a step has returned, and returns its result or a promise of it. It waits
// for promises in arrays and objects, as from items.map(async ..), and refuses a generator.
// refuse(error) is called for a generator or a getter that throws, but not for a rejected promise.
//
// A returned outcome is thrown. A nested one is not, because it can belong to one job of a chunk.
export function resolveResult(
	value: unknown,
	onError = rethrow,
	depth = MAX_SEARCH_DEPTH,
): unknown {
	if (depth === MAX_SEARCH_DEPTH) throwIfOutcome(value);
	try {
		if (!hasPendingWork(value, depth)) return value;
	} catch (error) {
		return onError(error);
	}
	if (isPromise(value)) {
		return Promise.resolve(value).then((result) => resolveResult(result, onError, depth));
	}
	if (isGeneratorObject(value)) {
		const message = 'the handler returned a generator, so its code never ran: remove the yield';
		return onError(new TypeError(message));
	}
	const members = nestedValues(value).map(async (member) =>
		resolveResult(member, onError, depth - 1),
	);
	// After a failure, the next attempt must not begin beside the rest of this one.
	const all = Promise.allSettled(members).then(() => Promise.all(members));
	if (Array.isArray(value)) return all;
	const keys = Object.keys(value);
	return all.then((results) => Object.fromEntries(keys.map((key, i) => [key, results[i]])));
}
