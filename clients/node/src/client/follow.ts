// Streams job logs.

import { checkOptions } from '../db/check-options';
import { checkConnection, type Connection, type SqlValue } from '../db/database';
import { parse } from '../db/json';
import { pollShared } from '../db/shared-query';
import type { Unchecked } from '../db/types';
import { checkArgumentCount, checkSignal, jobIdParam } from '../db/values';

/** A line in the job log, as delivered by `follow`. */
export interface LogLine {
	/** The line number. Pass it as `startAfter` to resume after this line. */
	lineNo: number;
	/** The attempt number, starting at 1. */
	attempt: number;
	/** A counter that increases whenever the handler restarts, even within the same attempt. */
	run: number;
	/** When the line was logged. */
	at: Date;
	/** The value that the handler logged. */
	line: Unchecked;
}

// A row of jobq.job_log(), as JSON.
interface LogRow {
	line_no: number;
	attempt: number;
	run: number;
	at: string;
	line: unknown;
}

const PAGE_SIZE = 1000; // log lines per job per query
const FINISHED_STATES = [null, 'completed', 'dead', 'cancelled', 'expired'];

// Read the state before the log, so that we can't miss the last lines of a finished job.
const READ_LOG_SQL = `SELECT j.state,
	CASE WHEN j.state IS NOT NULL THEN (
		SELECT json_agg(l ORDER BY l.line_no)::text
		FROM jobq.job_log(f.job, f.start_after, ${PAGE_SIZE}) l)
		END AS lines
	FROM unnest($1::text::bigint[], $2::text::bigint[]) WITH ORDINALITY f (job, start_after, n)
		LEFT JOIN LATERAL jobq.job(f.job) j ON true
	ORDER BY f.n`;

function checkNonNegative(name: string, value: string | number): string | number {
	if (/^\d{1,19}$/.test(String(value)) && BigInt(value) < 2n ** 63n) return value;
	throw new RangeError(`${name} must be a non-negative integer, not ${value}`);
}

/**
 * Streams the job log until the job finishes.
 *
 * Iterate with `for await`. All followers on the same pool share one query, which runs ten times a
 * second. If the job does not exist, the stream is empty.
 *
 * Iteration throws if the server is unreachable for the first 30 seconds. Once the stream has
 * started, it waits out any outage, until you abort it or close the pool.
 *
 * @param db - A pool.
 * @param id - The job ID.
 * @param options.startAfter - The last line number that you have already seen. Defaults to 0.
 * @param options.signal - Stops the stream when aborted.
 */
export async function* follow(
	db: Connection,
	id: string,
	options: { startAfter?: number | string; signal?: AbortSignal } = {},
): AsyncGenerator<LogLine, void> {
	checkArgumentCount('follow', arguments.length, 3);
	checkConnection(db);
	checkOptions(options, ['startAfter', 'signal']);
	const { startAfter = 0, signal } = options;
	checkSignal(signal);
	checkNonNegative('the job ID', String(jobIdParam(id)));
	let last = checkNonNegative('startAfter', startAfter);
	for (let established = false; !signal?.aborted; established = true) {
		const page = await pollShared<{ state: SqlValue; lines: SqlValue }>(
			db,
			READ_LOG_SQL,
			id,
			last,
			{ established, signal },
		);
		if (page === null) return;
		const rows = parse<LogRow[]>(page.lines ?? '[]');
		for (const { line_no: lineNo, attempt, run, at, line } of rows) {
			last = lineNo;
			yield { lineNo, attempt, run, at: new Date(at), line };
		}
		if (FINISHED_STATES.includes(page.state) && rows.length < PAGE_SIZE) return;
	}
}
