// Chooses the delay before a failed job is retried.

import { types } from 'util';
import type { WorkerLog } from '../client/logger';
import { intervalParam } from '../db/values';
import { errorText } from '../job/error-text';
import type { Registration } from '../job/handlers';
import { Discard, RetryIn, throwIfOutcome } from '../job/outcomes';
import type { JobRun, RetryPlan } from './claimed-job';

type Backoff = Registration['backoff'];

const NO_RETRY: RetryPlan = { retry: false, retryIn: null };
const QUEUE_BACKOFF: RetryPlan = { retry: true, retryIn: null };

// Decides how a failed job is retried. Never throws. The server validates the delay.
export function planRetry(
	backoff: Backoff,
	run: JobRun,
	error: unknown,
	log: WorkerLog,
): RetryPlan {
	if (error instanceof Discard || run.failures.fatalError) return NO_RETRY;
	// On the last attempt, let the server give up, so that it records the right reason.
	if (run.failures.failedFinally) return run.isLastAttempt ? QUEUE_BACKOFF : NO_RETRY;
	if (error instanceof RetryIn) return { retry: true, retryIn: error.delay };
	if (!backoff) return QUEUE_BACKOFF;
	// A step's error comes here again when it leaves the handler, but should count only once. We
	// compare texts, because a child process sends a new copy each time.
	const failure = `${run.attemptsUsed} ${errorText(error)}`;
	const plans = (run.retryPlans ??= new Map<string, RetryPlan>());
	return plans.getOrInsertComputed(failure, () => callBackoff(backoff, run, error, log));
}

function callBackoff(
	backoff: NonNullable<Backoff>,
	run: JobRun,
	error: unknown,
	log: WorkerLog,
): RetryPlan {
	try {
		const delay = backoff(run.attemptsUsed, error);
		if (delay == null) return QUEUE_BACKOFF;
		throwIfOutcome(delay);
		// If the function returned a promise, intervalParam() will throw below. Attach a handler
		// first, so that an unhandled rejection can't crash the worker.
		if (types.isPromise(delay)) delay.catch(() => {});
		return {
			retry: true,
			retryIn: intervalParam(delay, 'the delay returned by the backoff function'),
		};
	} catch (err) {
		if (err instanceof Discard) return NO_RETRY;
		if (err instanceof RetryIn) return { retry: true, retryIn: err.delay };
		log.job('error', run, "will use the queue's backoff because its backoff function failed", {
			err,
		});
		return QUEUE_BACKOFF;
	}
}

// Logs that the server rejected the job's retry delay.
export function logInvalidRetryDelay(run: JobRun, err: unknown, log: WorkerLog): void {
	log.job('error', run, "will use the queue's backoff because its retry delay is invalid", {
		err,
	});
}
