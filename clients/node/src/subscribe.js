// Reads the events of a queue. It polls jobq.events(), because LISTEN does not work behind a
// pooler, and would not tell what a broken connection has missed.
'use strict';

const { parse } = require('./json');
const { askShared } = require('./shared-query');
const { refuse, refuseUnknown, text } = require('./values');

const MAX_EVENTS = 100000; // the most that jobq.events() returns
// What a queue with the events {all} reports.
const ALL = [
	...['waiting', 'active', 'suspended', 'completed', 'failed', 'retrying', 'dead'],
	...['cancelled', 'expired', 'deleted', 'group_blocked', 'group_unblocked'],
];
const KNOWN = [...ALL, 'dead_alert', 'lost'];

const REQUESTS = `unnest($1::text::text[], $2::text::bigint[])
	WITH ORDINALITY f (queue, start_after, n)`;

// After position 0 the first row is "lost", so there is a position even if there is no event.
const START = `SELECT array_to_json(q.events)::text AS events, q.alert_dead::text AS alert,
	coalesce(e.max, f.start_after)::text AS position, e.count::text AS count,
	jobq._can_create_queue(f.queue)::text AS unused
	FROM ${REQUESTS} LEFT JOIN jobq.queues q USING (queue), LATERAL (
		SELECT max(position), count(*) FROM jobq.events(f.start_after, f.queue, ${MAX_EVENTS})
		WHERE NOT jobq._can_create_queue(f.queue)) e
	ORDER BY f.n`;

const READ = `SELECT (SELECT json_agg(json_build_array(e, e.job_id::text,
		extract(epoch FROM e.delay) * 1000, extract(epoch FROM e.duration) * 1000))::text
	FROM jobq.events(f.start_after, f.queue, ${MAX_EVENTS}) e) AS events
	FROM ${REQUESTS}
	ORDER BY f.n`;

// Throws unless the queue reports the wanted events, or any event if none is named.
function checkReported(queue, wanted, { events, alert, unused }) {
	const chosen = JSON.parse(events ?? '[]');
	const reported = [...(chosen.includes('all') ? ALL : chosen), ...(alert ? ['dead_alert'] : [])];
	const missing = (wanted ?? []).filter((name) => name !== 'lost' && !reported.includes(name));
	if (missing.length === 0 && reported.length > 0) return;
	const added = missing.length === 0 ? ['all'] : missing.filter((name) => ALL.includes(name));
	const settings = [`'${queue.replaceAll("'", "''")}'`];
	if (added.length > 0) settings.push(`events => '{${[...chosen, ...added]}}'`);
	if (missing.includes('dead_alert')) settings.push('alert_dead => 1');
	throw new Error(
		`queue "${queue}" does not report ${missing.join(', ') || 'any event'}: ` +
			`call jobq.${unused === 'true' ? 'create' : 'alter'}_queue(${settings.join(', ')})`,
	);
}

function eventOf([row, jobId, delay, duration]) {
	return {
		position: row.position,
		at: new Date(row.at),
		queue: row.queue,
		event: row.event,
		jobId,
		name: row.name,
		attempt: row.attempt,
		maxAttempts: row.max_attempts,
		delay,
		groupKey: row.group_key,
		error: row.error,
		count: row.count,
		duration,
		result: row.result,
	};
}

async function* eventsAfter(db, queue, position, wanted, signal) {
	let last = position;
	while (!signal?.aborted) {
		const page = await askShared(db, READ, queue, last);
		for (const event of parse(page.events ?? '[]').map(eventOf)) {
			last = event.position;
			if (!wanted || event.event === 'lost' || wanted.includes(event.event)) yield event;
		}
	}
}

async function subscribe(db, queue, { events, signal, ...unknown } = {}) {
	refuseUnknown(unknown, 'events, signal');
	const isList = Array.isArray(events) && events.length > 0;
	if (events !== undefined && !(isList && events.every((name) => KNOWN.includes(name)))) {
		refuse(events, 'events', `an array with some of ${KNOWN.join(', ')}`);
	}
	const name = text(queue, 'queue');
	let start = { position: 0 };
	do {
		start = await askShared(db, START, name, start.position);
		checkReported(name, events, start);
	} while (Number(start.count) === MAX_EVENTS); // the server can keep more than one call returns
	return eventsAfter(db, name, start.position, events, signal);
}

module.exports = { subscribe };
