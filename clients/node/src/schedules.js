// Lists and removes schedules. They are created through a job definition, in define.js.
'use strict';

const { rowsOf, valueOf } = require('./database');
const { parse } = require('./json');
const { refuseUnknown, text, dateOf } = require('./values');

const PAGE_SIZE = 1000;
// The view is sorted by name. An ORDER BY beside the LIMIT could read all schedules.
const PAGE = `SELECT to_json(s)::text AS value FROM (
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

function scheduleOf({ value }) {
	const row = parse(value);
	return { ...row, nextRunAt: dateOf(row.nextRunAt), lastRunAt: dateOf(row.lastRunAt) };
}

async function* listSchedules(db, { queue, ...unknown } = {}) {
	refuseUnknown(unknown, 'queue');
	const filter = queue === undefined ? null : text(queue, 'queue');
	let after = '';
	for (;;) {
		const schedules = (await rowsOf(db, PAGE, [after, filter])).map(scheduleOf);
		after = schedules.at(-1)?.name;
		yield* schedules;
		if (schedules.length < PAGE_SIZE) return;
	}
}

async function unschedule(db, name) {
	const sql = 'SELECT jobq.unschedule($1::text)::text AS value';
	return (await valueOf(db, sql, [text(name, 'name')])) === 'true';
}

module.exports = { listSchedules, unschedule };
