// Follows the logs of jobs.
'use strict';

const { parse } = require('./json');
const { askShared } = require('./shared-query');
const { refuseUnknown } = require('./values');

const PAGE = 1000; // lines of a job in one answer
const ENDED = [null, 'completed', 'dead', 'cancelled', 'expired'];

// The state is read before the log. If the job had ended then, the log has its last lines.
const READ = `SELECT j.state,
	CASE WHEN j.state IS NOT NULL THEN (
		SELECT json_agg(l ORDER BY l.line_no)::text
		FROM jobq.job_log(f.job, f.start_after, ${PAGE}) l)
		END AS lines
	FROM unnest($1::text::bigint[], $2::text::bigint[]) WITH ORDINALITY f (job, start_after, n)
		LEFT JOIN LATERAL jobq.job(f.job) j ON true
	ORDER BY f.n`;

function checked(name, value) {
	if (/^\d{1,19}$/.test(value) && BigInt(value) < 2n ** 63n) return value;
	throw new RangeError(`${name} must be an integer of 0 or more, not ${value}`);
}

async function* follow(db, id, { startAfter = 0, signal, ...unknown } = {}) {
	refuseUnknown(unknown, 'startAfter, signal');
	checked('the id of a job', id);
	let last = checked('startAfter', startAfter);
	while (!signal?.aborted) {
		const page = await askShared(db, READ, id, last);
		const rows = parse(page.lines ?? '[]');
		for (const { line_no: lineNo, attempt, run, at, line } of rows) {
			last = lineNo;
			yield { lineNo, attempt, run, at: new Date(at), line };
		}
		if (ENDED.includes(page.state) && rows.length < PAGE) return;
	}
}

module.exports = { follow };
