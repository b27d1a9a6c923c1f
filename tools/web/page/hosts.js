// Finds and drains a host whose workers keep failing.
//
// The libraries name a worker HOST-PID-RANDOM by default, so one host can have several workers, and
// their names change at every restart. A worker with any other name counts as a host of its own.

import { actionButton } from './actions.js';
import { session } from './api.js';
import { formatList, pluralize, sum } from './format.js';

// A host stands out in a queue if it has at least this many failures, this share of the queue's
// failures, and this multiple of the other hosts' failure rate.
const MIN_FAILURES = 10;
const MIN_SHARE = 1 / 3;
const MIN_RATIO = 5;

export const hostOf = (worker) => worker?.replace(/(?<=.)-\d+-[\da-f]{4}$/, '');

// Returns true if a worker has this name, or runs on a host with this name.
const matchesWorker = (worker, name) => worker === name || hostOf(worker) === name;

const addCounts = (rows) => ({
	failed: sum(rows, (row) => row.failed),
	attempts: sum(rows, (row) => row.failed + row.completed),
});

function groupBy(rows, key) {
	const groups = new Map(rows.map((row) => [key(row), []]));
	rows.forEach((row) => groups.get(key(row)).push(row));
	return [...groups];
}

// Returns the hosts that fail far more often than others on the same queue, worst first, given the
// job statistics by worker. Each has its own counts and the other hosts' counts for those queues.
export function failingHosts(stats) {
	const outliers = groupBy(stats, (row) => row.queue).flatMap(([queue, rows]) => {
		const all = addCounts(rows);
		return groupBy(rows, (row) => hostOf(row.key))
			.map(([host, own]) => {
				const { failed, attempts } = addCounts(own);
				const others = { failed: all.failed - failed, attempts: all.attempts - attempts };
				const exact = rows.every((row) => row.failed_is === 'exact' && !row.more);
				return { host, queue, failed, attempts, others, exact };
			})
			.filter(
				({ host, failed, attempts, others }) =>
					host &&
					failed >= Math.max(MIN_FAILURES, MIN_SHARE * all.failed) &&
					others.attempts >= MIN_FAILURES &&
					failed / attempts >= (MIN_RATIO * others.failed) / others.attempts,
			);
	});
	return groupBy(outliers, (o) => o.host)
		.map(([host, parts]) => ({
			host,
			queues: parts.map((o) => o.queue),
			failed: sum(parts, (o) => o.failed),
			rate: sum(parts, (o) => o.failed) / sum(parts, (o) => o.attempts),
			otherRate: sum(parts, (o) => o.others.failed) / sum(parts, (o) => o.others.attempts),
			exact: parts.every((o) => o.exact),
		}))
		.sort((a, b) => b.failed - a.failed);
}

// Returns a button that drains these workers, or resumes them if they are all draining. `name` is
// the worker's or host's name, and `rows` are from the workers view. A role that could not undo
// a drain gets no button.
export function drainButton(name, rows, style, label = (verb) => verb) {
	if (!['drain_worker', 'undrain_worker'].every((name) => session.granted.includes(name)))
		return null;
	const namesOf = (some) => [...new Set(some.map((row) => row.worker))];
	const working = namesOf(rows.filter((row) => row.state !== 'draining'));
	if (working.length === 0) {
		return actionButton(label('Resume'), {
			call: 'undrain_worker',
			values: { worker: namesOf(rows) },
			style: style === 'primary' ? '' : style,
			done: `${name} is accepting jobs again.`,
		});
	}
	return actionButton(label('Drain'), {
		call: 'drain_worker',
		values: { worker: working },
		style,
		prompt: `Drain ${name}?`,
		about:
			`${formatList(working, 4)} will finish any active jobs, ` +
			'but will not claim new ones until resumed or restarted.',
		done: ({ groups, gone }) =>
			(gone
				? `Requested the drain, but found no running worker named ${formatList(gone)}. ` +
					'Any replacement is still accepting jobs.'
				: `${name} is no longer accepting new jobs.`) +
			(groups > 0 ? ` It will gradually release ${pluralize(groups, 'group')}.` : ''),
	});
}

// Describes the workers that are running on a host, and returns that text with a drainButton().
export function hostStatus(host, rows, style) {
	const live = rows.filter((row) => matchesWorker(row.worker, host) && row.state !== 'silent');
	if (live.length === 0) return ['It is not among the running workers.'];
	if (live[0].library === 'executor') return ['It runs in-database handlers.'];
	const count = pluralize(new Set(live.map((row) => row.worker)).size, 'worker');
	const state = live.every((row) => row.state === 'draining') ? 'draining' : 'running';
	return [
		`It has ${count} ${state}.`,
		drainButton(host, live, style, (verb) => `${verb} ${host}`),
	];
}
