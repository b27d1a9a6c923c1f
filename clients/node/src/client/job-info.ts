// Converts the server's job rows to the public JobInfo type.

import type { Unchecked } from '../db/types';
import { toDate } from '../db/values';
import { guardResult } from '../job/dropped-result';

/** A job's state. A job that has run out of attempts is `'dead'`: there is no `'failed'` state. */
export type JobState =
	| 'ready'
	| 'delayed'
	| 'suspended'
	| 'pending'
	| 'active'
	| 'completed'
	| 'dead'
	| 'cancelled'
	| 'expired';

/** A record of one failed attempt. */
export interface Failure {
	/** The attempt number, starting at 1. */
	attempt: number;
	/** The error message, if any. */
	error: string;
	/** The name of the worker that claimed the job. */
	worker: string;
	/** When the attempt started, if known. */
	startedAt: Date | null;
	/** When the attempt failed. */
	finishedAt: Date;
}

/** A snapshot of a job, as returned by `getJob` and `listJobs`. */
export interface JobInfo {
	/** The job ID. */
	id: string;
	/** The queue name. */
	queue: string;
	/** The job name, which selects the handler. */
	name: string | null;
	/** The job's state. */
	state: JobState;
	/** Whether the job is completed, dead, cancelled or expired. */
	ended: boolean;
	/** The job's input. Unset for a finished job if its queue does not keep payloads. */
	payload: Unchecked;
	/** The metadata that was enqueued with the job. */
	headers: Record<string, unknown> | null;
	/** The job's priority. Lower numbers start first. */
	priority: number | null;
	/** The job's group key, if any. */
	groupKey: string | null;
	/** The job's deduplication key, if any. */
	uniqueKey: string | null;
	/** The job's round, which starts at 1 and increases with each `job.continueAsNew()`. */
	round: number;
	/** The number of attempts so far, including a running one. */
	attempt: number;
	/** The maximum number of attempts, including the first. */
	maxAttempts: number | null;
	/** The name of the worker that claimed the job. */
	worker: string | null;
	/** The latest progress value that the handler reported. */
	progress: Unchecked;
	/**
	 * The handler's return value, if the job has completed. Reading it throws `ResultDropped` if it
	 * could not be stored.
	 */
	result: Unchecked;
	/** Why the result could not be stored, or `null` if it was not dropped. */
	resultDropped: string | null;
	/** The most recent error message, if any. */
	lastError: string | null;
	/**
	 * The error with its variable parts removed, for grouping and filtering. Only set for dead
	 * jobs.
	 */
	errorKind: string | null;
	/** The job's failed attempts. */
	failures: Failure[];
	/** When the job was enqueued, by the server's clock. Retries do not change it. */
	enqueuedAt: Date;
	/** When a delayed job is due, or a suspended job's wait times out. */
	runAt: Date | null;
	/** When the current or last attempt started. Unset while the job is waiting. */
	startedAt: Date | null;
	/** When the job finished, if it has. */
	finishedAt: Date | null;
}

// A row from selectJobs(), as JSON.
export interface JobRow {
	job_id: number | bigint | null;
	queue: string;
	name: string | null;
	state: JobState;
	payload: unknown;
	headers: Record<string, unknown> | null;
	priority: number | null;
	group_key: string | null;
	unique_key: string | null;
	round: number;
	attempt: number;
	max_attempts: number | null;
	worker: string | null;
	progress: unknown;
	result: unknown;
	plain_result: unknown;
	last_error: string | null;
	error_kind: string | null;
	failures: FailureRow[] | null;
	enqueued_at: string;
	run_at: string | null;
	started_at: string | null;
	finished_at: string | null;
	next?: string | null; // page cursor from jobq.list_jobs()
}

interface FailureRow extends Pick<Failure, 'attempt' | 'error' | 'worker'> {
	started_at: string | null;
	finished_at: string;
}

const FINISHED_STATES: JobState[] = ['completed', 'dead', 'cancelled', 'expired'];
export const JOB_STATES: JobState[] = [
	'ready',
	'delayed',
	'suspended',
	'pending',
	'active',
	...FINISHED_STATES,
];

export function toJobInfo(row: JobRow): JobInfo {
	const id = String(row.job_id);
	return guardResult(id, {
		id,
		queue: row.queue,
		name: row.name,
		state: row.state,
		ended: FINISHED_STATES.includes(row.state),
		payload: row.payload,
		headers: row.headers,
		priority: row.priority,
		groupKey: row.group_key,
		uniqueKey: row.unique_key,
		round: row.round,
		attempt: row.attempt,
		maxAttempts: row.max_attempts,
		worker: row.worker,
		progress: row.progress,
		result: row.plain_result ?? row.result,
		lastError: row.last_error,
		errorKind: row.error_kind,
		failures: (row.failures ?? []).map(({ started_at, finished_at, ...failure }) => ({
			...failure,
			startedAt: toDate(started_at),
			finishedAt: toDate(finished_at),
		})),
		enqueuedAt: toDate(row.enqueued_at),
		runAt: toDate(row.run_at),
		startedAt: toDate(row.started_at),
		finishedAt: toDate(row.finished_at),
	});
}

// Computes the columns of a JobRow that jobq.job() does not return.
export const COMPUTED_COLUMNS = `
	CASE state WHEN 'dead' THEN jobq._error_kind(last_error) END AS error_kind,
	CASE name WHEN headers ->> 'jobq_tags' THEN jobq._without_tags(result) END AS plain_result`;

// Builds a query that returns each job from a SQL function call as JSON text.
export const selectJobs = (call: string) =>
	`SELECT to_json(j)::text AS value FROM (SELECT *, ${COMPUTED_COLUMNS} FROM ${call}) j`;
