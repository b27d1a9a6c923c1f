// Keeps the errors with which jobq unwinds a handler from crashing the worker.

import { isFinalFailure, isRefusal } from './outcomes';

// Keeps a promise that is about to be rejected from ending the process if nobody awaits it yet.
//
// The rejection also reaches promises that we cannot mark as handled, such as that of an async
// function around the call. If the application has no policy for those, we ignore our own errors.
export function ignoreUnhandled(promise: Promise<unknown>): void {
	promise.catch(() => {});
	if (process.listenerCount('unhandledRejection') === 0)
		process.on('unhandledRejection', onUnhandledRejection);
}

function onUnhandledRejection(error: unknown): void {
	if (isRefusal(error) || isFinalFailure(error)) return;
	// Step aside, so that Node.js treats the error as it would without us.
	process.off('unhandledRejection', onUnhandledRejection);
	if (process.listenerCount('unhandledRejection') === 0) void Promise.reject(error);
}
