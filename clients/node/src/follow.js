// Follows the logs of jobs. All followers of one pool or connection share a query.
'use strict';

const { setTimeout: sleep } = require('timers/promises');
const { rowsOf, arrayText, sqlstate } = require('./database');
const { parse } = require('./json');
const { refuseUnknown } = require('./values');

const PAUSE = 100; // between two queries
const PAGE = 1000; // lines of a job in one answer
const PATIENCE = 30000; // how long the server may be away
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

const waiting = new WeakMap(); // the requests for the next query, of each database that is asked

function mayPass(error) {
	if (error instanceof TypeError) return false;
	return !/^(0A|22|25|3F|42|JQ)/.test(sqlstate(error) ?? '');
}

async function read(db, requests) {
	const values = ['id', 'startAfter'].map((name) => arrayText(requests.map((one) => one[name])));
	for (const end = performance.now() + PATIENCE; ; await sleep(5 * PAUSE)) {
		try {
			return await rowsOf(db, READ, values);
		} catch (error) {
			if (!mayPass(error) || performance.now() > end) throw error;
		}
	}
}

async function serve(db, next) {
	while (next.length > 0) {
		const requests = next.splice(0);
		const rows = read(db, requests);
		requests.forEach((request, n) => request.resolve(rows.then((all) => all[n])));
		await rows.catch(() => {});
		await sleep(PAUSE);
	}
	waiting.delete(db);
}

function ask(db, id, startAfter) {
	return new Promise((resolve) => {
		const request = { id, startAfter, resolve };
		if (waiting.has(db)) waiting.get(db).push(request);
		else serve(db, waiting.set(db, [request]).get(db));
	});
}

// A value that the server refuses would fail the query of all followers.
function checked(name, value) {
	if (/^\d{1,19}$/.test(value) && BigInt(value) < 2n ** 63n) return value;
	throw new RangeError(`${name} must be an integer of 0 or more, not ${value}`);
}

async function* follow(db, id, { startAfter = 0, signal, ...unknown } = {}) {
	refuseUnknown(unknown, 'startAfter, signal');
	checked('the id of a job', id);
	let last = checked('startAfter', startAfter);
	while (!signal?.aborted) {
		const page = await ask(db, id, last);
		const rows = parse(page.lines ?? '[]');
		for (const { line_no: lineNo, attempt, run, at, line } of rows) {
			last = lineNo;
			yield { lineNo, attempt, run, at: new Date(at), line };
		}
		if (ENDED.includes(page.state) && rows.length < PAGE) return;
	}
}

module.exports = { follow };
