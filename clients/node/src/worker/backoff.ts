// Chooses the delay before a failed job is retried.

import { types } from 'util';
import type { WorkerLog } from '../client/logger';
import { intervalParam } from '../db/values';
import type { Registration } from '../job/handlers';
import { Discard, RetryIn, throwIfOutcome } from '../job/outcomes';
import type { JobRun } from './claimed-job';

interface RetryPlan {
	retry: boolean;
	retryIn: string | null;
}

const NO_RETRY: RetryPlan = { retry: false, retryIn: null };
const QUEUE_BACKOFF: RetryPlan = { retry: true, retryIn: null };

// Decides how a failed job is retried. Never throws. The server validates the delay.
export function planRetry(
	{ backoff }: Pick<Registration, 'backoff'>,
	run: JobRun,
	error: unknown,
	log: WorkerLog,
): RetryPlan {
	if (error instanceof Discard || run.stepError) return NO_RETRY;
	if (error instanceof RetryIn) return { retry: true, retryIn: error.delay };
	try {
		const delay = backoff?.(run.attempt, error);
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
