// Keeps the errors with which jobq unwinds a handler from crashing or freezing the worker.

import { isFinalFailure, isRefusal } from './outcomes';

const MAX_REFUSALS = 3000; // a job cannot have more steps and waits than this
// A loop that sleeps between its calls would occupy its slot for a long time before it got there.
const MAX_LATE_REFUSALS = 10;
const LATE_REFUSAL_MS = 5000; // after the first refusal
const BURST_MS = 100; // late refusals that are this close together count as one

// Detects a handler that swallows jobq's errors in an endless loop.
export class RefusalCounter {
	#count = 0;
	#lateCount = 0;
	#lateAfter = Infinity;

	// Counts an error that is about to be thrown, and returns whether to abandon the handler.
	// Unless the caller is alone, a late error just means that a parallel branch had a slow step.
	isEndless(error: unknown, isAlone: boolean): boolean {
		const now = performance.now();
		if (isRefusal(error)) this.#lateAfter = Math.min(this.#lateAfter, now + LATE_REFUSAL_MS);
		if (isAlone && now > this.#lateAfter) {
			this.#lateCount++;
			this.#lateAfter = now + BURST_MS;
		}
		return ++this.#count > MAX_REFUSALS || this.#lateCount > MAX_LATE_REFUSALS;
	}
}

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
