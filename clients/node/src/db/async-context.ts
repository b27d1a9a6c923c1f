// Isolates AsyncLocalStorage, so that jobs do not inherit stores from each other or from the code
// that started the worker.

import { AsyncResource } from 'async_hooks';

// Node.js has no API for an empty context, but programs normally load their modules before they
// set any store.
const baseContext = new AsyncResource('jobq');

// Calls the function in a copy of the async context in which this module was loaded.
export function inBaseContext<T>(work: () => T): T {
	return baseContext.runInAsyncScope(inNewContext<T>, null, work);
}

// Calls the function in a new async context, so that AsyncLocalStorage.enterWith() can't affect the
// caller.
export function inNewContext<T>(work: () => T): T {
	return new AsyncResource('jobq').runInAsyncScope(work);
}
