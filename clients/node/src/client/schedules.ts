// Lists and removes schedules. They are created through a job definition, in enqueue.ts.

import { checkOptions } from '../db/check-options';
import { checkConnection, queryRows, queryValue, type Connection } from '../db/database';
import { parse } from '../db/json';
import type { Unchecked } from '../db/types';
import { checkArgumentCount, textParam, toDate } from '../db/values';
import { forgetDefaultSchedule } from './default-schedules';

/** A cron schedule, as returned by `listSchedules`. */
export interface ScheduleInfo {
	/** The schedule's name. */
	name: string;
	/** The queue name. */
	queue: string;
	/** The cron expression. */
	cron: string;
	/** The time zone of the cron expression. */
	timezone: string;
	/**
	 * One of `'active'`, `'disabled'` (paused or not enabled), `'finished'` (its only run has
	 * passed) or `'broken'` (its time zone or expression is no longer valid).
	 */
	state: 'active' | 'disabled' | 'finished' | 'broken';
	/** Whether the schedule is paused. */
	paused: boolean;
	/** The policy for runs missed during downtime: `'skip'`, `'last'` or `'all'`. */
	missed: 'skip' | 'last' | 'all';
	/** What happens if a run is due before the previous job has finished: `'allow'` or `'skip'`. */
	overlap: 'allow' | 'skip';
	/** The job name, which selects the handler. */
	jobName: string | null;
	/** Each job's payload. */
	payload: Unchecked;
	/** Each job's headers. */
	headers: Record<string, unknown> | null;
	/** The job's priority. Lower numbers start first. */
	priority: number | null;
	/** The maximum number of attempts, including the first. */
	maxAttempts: number | null;
	/** The job's group key, if any. */
	groupKey: string | null;
	/** Each job's rate limit cost. */
	cost: number | null;
	/** The time limit for each attempt, in milliseconds. */
	timeout: number | null;
	/** Each job's time to live, in milliseconds. */
	expiresIn: number | null;
	/** The maximum random delay for each job, in milliseconds. */
	jitter: number | null;
	/** When the schedule fires next, if ever. */
	nextRunAt: Date | null;
	/** When the schedule last fired, if ever. */
	lastRunAt: Date | null;
	/** The ID of the most recently enqueued job. */
	lastJobId: string | null;
}

type ScheduleRow = Omit<ScheduleInfo, 'nextRunAt' | 'lastRunAt'> &
	Record<'nextRunAt' | 'lastRunAt', string | null>;

const PAGE_SIZE = 1000;
// The view is already sorted by name. An ORDER BY in the subquery could force a scan of all
// schedules before the LIMIT applies.
const LIST_SCHEDULES_SQL = `SELECT to_json(s)::text AS value FROM (
	SELECT name, queue, cron, timezone, state, paused, missed, overlap, job_name AS "jobName",
		payload, headers, priority, max_attempts AS "maxAttempts", group_key AS "groupKey", cost,
		extract(epoch FROM timeout) * 1000 AS timeout,
		extract(epoch FROM expires_in) * 1000 AS "expiresIn",
		extract(epoch FROM jitter) * 1000 AS jitter,
		next_run_at AS "nextRunAt", last_run_at AS "lastRunAt", last_job_id::text AS "lastJobId"
	FROM jobq.schedules
	WHERE name > $1::text AND ($2::text IS NULL OR queue = $2::text)
	LIMIT ${PAGE_SIZE}) s
	ORDER BY s.name`;

function toScheduleInfo({ value }: { value: string }): ScheduleInfo {
	const row = parse<ScheduleRow>(value);
	return { ...row, nextRunAt: toDate(row.nextRunAt), lastRunAt: toDate(row.lastRunAt) };
}

/**
 * Iterates over the schedules that your role can read, sorted by name.
 *
 * @param db - The connection, pool or transaction to use.
 * @param options.queue - Only list this queue's schedules. Defaults to all queues.
 */
export async function* listSchedules(
	db: Connection,
	options: { queue?: string } = {},
): AsyncGenerator<ScheduleInfo, void> {
	checkArgumentCount('listSchedules', arguments.length, 2);
	checkConnection(db);
	checkOptions(options, ['queue']);
	const { queue } = options;
	const filter = queue === undefined ? null : textParam(queue, 'queue');
	let after = '';
	for (;;) {
		const schedules = (await queryRows(db, LIST_SCHEDULES_SQL, [after, filter])).map(
			toScheduleInfo,
		);
		after = schedules.at(-1)?.name ?? after;
		yield* schedules;
		if (schedules.length < PAGE_SIZE) return;
	}
}

/**
 * Deletes a schedule. Jobs that it has already enqueued remain.
 *
 * @param db - The connection, pool or transaction to use.
 * @param name - The schedule's name, which is the job name unless you chose another.
 * @returns Whether a schedule with this name existed and was visible to your role.
 */
export async function unschedule(db: Connection, name: string): Promise<boolean> {
	checkArgumentCount('unschedule', arguments.length, 2);
	checkConnection(db);
	const sql = 'SELECT jobq.unschedule($1::text)::text AS value';
	const existed = (await queryValue(db, sql, [textParam(name, 'name')])) === 'true';
	forgetDefaultSchedule(name);
	return existed;
}

// Saves a schedule under its default name, which is the job name. Throws if another queue already
// has a schedule with that name. save(onConflict) calls jobq.schedule(), and returns the next run
// time.
export async function scheduleInSameQueue(
	db: Connection,
	{ name, queue }: { name: string; queue: string },
	save: (onConflict: 'keep' | 'replace' | 'error') => Promise<string | null>,
): Promise<void> {
	const sql = 'SELECT queue AS value FROM jobq.schedules WHERE name = $1::text';
	// If a concurrent call creates the schedule first, 'keep' is a no-op and we check again. The
	// second attempt fails if our snapshot still cannot see that schedule.
	for (const onConflict of ['keep', 'error'] as const) {
		const current = await queryValue(db, sql, [name]);
		if (current === queue) {
			await save('replace');
			return;
		}
		if (current !== null) {
			throw new Error(
				`schedule "${name}" already exists in queue "${current}". To schedule this job ` +
					`in queue "${queue}" as well, give each schedule a distinct name. To move ` +
					`the existing schedule instead, pass { name: "${name}" }.`,
			);
		}
		if ((await save(onConflict)) !== null) return;
	}
}
