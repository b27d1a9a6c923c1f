// Reads the failures in a period and adds them up.
//
// Each request examines a limited number of failures, divided among the queues, and returns a cursor
// for each queue that has more. A job's failures always arrive together, so job counts can be added.

import { call } from './api.js';
import { secondsOf } from './format.js';

const ROUND_TIME = 2000; // milliseconds after which a round sends no further request
const LATEST_JOBS = 20;
const COUNTS = ['attempts', 'jobs', 'completed', 'unfinished', 'dead'];

const firstCursors = queues => Object.fromEntries(queues.map(queue => [queue, null]));

export const groupKey = group => JSON.stringify([group.queue, group.name, group.error_hash]);

// Returns an empty scan. The filter has the arguments of the failures statement.
export const newScan = (queues, filter, startedAt) => ({
	queues,
	filter,
	startedAt,
	cursors: firstCursors(queues), // null once the scan is complete
	requests: 0,
	attempts: 0,
	jobs: 0,
	groups: new Map(),
	truncated: false, // a response left out its rarest groups
	moving: false, // a page ended among unfinished jobs, so some may have finished unseen
	buckets: [],
	latest: [],
});

function mergeGroups(a, b) {
	const merged = { ...(secondsOf(a.last_at) > secondsOf(b.last_at) ? a : b) };
	merged.first_at = secondsOf(a.first_at) < secondsOf(b.first_at) ? a.first_at : b.first_at;
	for (const name of COUNTS) merged[name] = a[name] + b[name];
	return merged;
}

function addPage(scan, page) {
	scan.cursors = page.cursors;
	scan.requests++;
	scan.attempts += page.attempts;
	scan.jobs += page.jobs;
	scan.truncated ||= page.truncated;
	scan.moving ||= page.groups.some(group => group.unfinished > 0 && page.cursors?.[group.queue]);
	scan.buckets.push(...page.buckets);
	scan.latest = [...scan.latest, ...page.latest]
		.sort((a, b) => secondsOf(b.failed_at) - secondsOf(a.failed_at))
		.slice(0, LATEST_JOBS);
	for (const group of page.groups) {
		const earlier = scan.groups.get(groupKey(group));
		scan.groups.set(groupKey(group), earlier ? mergeGroups(earlier, group) : group);
	}
}

// Continues a scan for a few seconds, and returns the result as a new scan.
export async function scanRound(previous) {
	const scan = structuredClone(previous);
	const deadline = Date.now() + ROUND_TIME;
	while (scan.cursors && Date.now() < deadline) {
		const { rows } = await call('failures', { ...scan.filter, cursors: scan.cursors });
		addPage(scan, rows[0]);
	}
	return scan;
}

// Yields every job with a matching failure, a page at a time, for bulk.js.
export async function* failedJobs(queues, filter) {
	for (let cursors = firstCursors(queues); cursors;) {
		const [page] = (await call('failures', { ...filter, cursors, bulk: true })).rows;
		cursors = page.cursors;
		yield page.all_jobs;
	}
}
