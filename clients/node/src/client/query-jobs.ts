// Queries jobs across queues, with an offset and a total, for an application's admin page.

import { checkOptions } from '../db/check-options';
import { arrayLiteral, checkConnection, queryRows, type Connection } from '../db/database';
import { parse } from '../db/json';
import {
	checkArgumentCount,
	arrayConverter,
	booleanParam,
	checkChoice,
	throwInvalid,
	textParam,
} from '../db/values';
import {
	COMPUTED_COLUMNS,
	JOB_STATES,
	toJobInfo,
	type JobInfo,
	type JobRow,
	type JobState,
} from './job-info';

/** The filters and page for {@link queryJobs}. A job must match all filters. */
export interface JobQuery {
	/**
	 * The queue names. Patterns are not supported. Queues that do not exist or that your role
	 * cannot read are ignored.
	 */
	queues: readonly string[];
	/** Only jobs in these states. Defaults to all states. An empty list matches no jobs. */
	states?: readonly JobState[];
	/** Only jobs that have used an attempt (`true`), or have not (`false`). Defaults to both. */
	attempted?: boolean;
	/** Which jobs come first, by enqueue time. Defaults to `'newest'`. */
	order?: 'newest' | 'oldest';
	/** The number of jobs to skip. Defaults to 0. */
	offset?: number;
	/** The page size, from 0 to 1000. Defaults to 100. Pass 0 to get only the total. */
	limit?: number;
}

/** A page of jobs from {@link queryJobs}. */
export interface JobQueryResult {
	/** The jobs on this page. */
	jobs: JobInfo[];
	/** The number of matching jobs on all pages, including finished jobs that are retained. */
	total: number;
}

const MAX_LIMIT = 1000;

// Counts all matching jobs, but fetches full rows only for the requested page. If the page is
// empty, the query still returns one row, with the total and a null job.
const buildQuery = (direction: 'ASC' | 'DESC') => `WITH matches AS (
		SELECT job_id, enqueued_at FROM jobq.jobs
		WHERE queue = ANY ($1::text::text[]) AND state = ANY ($2::text::text[])
			AND (attempt > 0) = ANY ($3::text::boolean[])),
	page AS (
		SELECT job_id FROM matches ORDER BY enqueued_at ${direction}, job_id ${direction}
		OFFSET $4::text::bigint LIMIT $5::text::int)
	SELECT total::text, to_json(j)::text AS job
	FROM (SELECT count(*) AS total FROM matches) t
		LEFT JOIN (SELECT j.*, ${COMPUTED_COLUMNS} FROM page, jobq.job(page.job_id) j) j ON true
	ORDER BY j.enqueued_at ${direction}, j.job_id ${direction}`;

function stateParam(state: unknown, option: string): string {
	checkChoice(state, option, JOB_STATES);
	return String(state);
}

function queryParams(query: JobQuery): string[] {
	const offset = query.offset ?? 0;
	const limit = query.limit ?? 100;
	if (!Number.isSafeInteger(offset) || offset < 0) {
		throwInvalid(offset, 'offset', 'a non-negative integer');
	}
	if (!Number.isInteger(limit) || limit < 0 || limit > MAX_LIMIT) {
		throwInvalid(limit, 'limit', `an integer from 0 to ${MAX_LIMIT}`);
	}
	const queues = arrayConverter(textParam)(query.queues, 'queues');
	const pattern = query.queues.find((name) => /\*$/.test(name));
	if (pattern)
		throwInvalid(
			pattern,
			'each item in queues',
			'an exact queue name, as returned by listQueues()',
		);
	const attempted = query.attempted == null ? [true, false] : [query.attempted];
	return [
		queues,
		arrayConverter(stateParam)(query.states ?? JOB_STATES, 'states'),
		arrayLiteral(attempted.map((value) => booleanParam(value, 'attempted'))),
		String(offset),
		String(limit),
	];
}

/**
 * Fetches a page of jobs from several queues and counts all matches, for use in an admin page.
 *
 * The cost is proportional to the number of jobs in those queues, including retained finished jobs.
 * To scan a large queue, use {@link listJobsPage}.
 *
 * @param db - The connection, pool or transaction to use.
 * @param query - The queues, filters and page.
 * @throws `TypeError` if a state or another option is invalid.
 */
export async function queryJobs(db: Connection, query: JobQuery): Promise<JobQueryResult> {
	checkArgumentCount('queryJobs', arguments.length, 2);
	checkConnection(db);
	checkOptions(query, ['queues', 'states', 'attempted', 'order', 'offset', 'limit']);
	const order = query.order ?? 'newest';
	checkChoice(order, 'order', ['newest', 'oldest']);
	const sql = buildQuery(order === 'newest' ? 'DESC' : 'ASC');
	const rows = await queryRows<{ total: string; job: string | null }>(
		db,
		sql,
		queryParams(query),
	);
	const jobs = rows.flatMap(({ job }) => (job === null ? [] : toJobInfo(parse<JobRow>(job))));
	return { jobs, total: Number(rows[0].total) };
}
