// Awaits promises nested in a result and rejects generators, so that a job cannot complete before
// its work is done.

import { isGeneratorObject } from 'util/types';
import type { MaybeObject } from '../db/types';
import { throwIfOutcome } from './outcomes';

const MAX_SEARCH_DEPTH = 4; // nesting limit, which also guards against cycles

export const isPromise = (value: unknown): value is PromiseLike<unknown> =>
	typeof (value as MaybeObject)?.then === 'function';

// Returns the values in an array or plain object. We don't compare with Object.prototype, because
// test runners can run code in another realm.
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

// Resolves a handler's or step's return value, synchronously if possible. Promises nested in arrays
// and objects are awaited, such as those from items.map(async ...). onError() is called for a
// generator or a getter that throws, but not for a rejected promise.
//
// A top-level Snooze, Discard or RetryIn is thrown. Nested ones are left alone, because a bulk
// handler returns one outcome per job.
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
	// Wait for all promises even if one rejects, so that a retry can't overlap with this attempt.
	const all = Promise.allSettled(members).then(() => Promise.all(members));
	if (Array.isArray(value)) return all;
	const keys = Object.keys(value);
	return all.then((results) => Object.fromEntries(keys.map((key, i) => [key, results[i]])));
}
