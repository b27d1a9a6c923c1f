// The run times and failures by job name, of one queue or of all.

import { viewButton } from './actions.js';
import { queueAddress } from './addresses.js';
import { h } from './dom.js';
import { rangeName } from './flow.js';
import { count, duration, listed, minute, number, percent, sum } from './format.js';
import { badge, empty, faint, name, onPhone, orDash, panel, spark, table, tally } from './parts.js';

const MOST_NAMES = 12;
let all = false; // whether all names are shown

// Says which of these queues delete their jobs at their end. Returns false if none does.
export function noHistory(queues) {
	const names = queues.filter(q => q.keep_completed === 0).map(q => q.queue);
	const keep = names.length === 1 ? 'keeps' : 'keep';
	return names.length > 0 && `${listed(names)} ${keep} no history: keep_completed is 0.`;
}

function nameTable(names, seconds, withQueue) {
	const queue = n => name(n.queue, queueAddress(n.queue), 'link');
	const tone = n => (n.slower ? 'warning' : 'series');
	return table(
		'Job names',
		[
			{
				head: 'Name',
				main: true,
				cell: n => [
					n.key
						? name(n.key, queueAddress(n.queue, 'all', { name: n.key }))
						: faint('no name'),
					' ',
					n.slower && badge('warning', `slower since ${minute(n.slower.since)}`),
					withQueue && onPhone(queue(n)),
				],
			},
			withQueue && { head: 'Queue', class: 'wide', cell: queue },
			{ head: 'Completed', class: 'num wide', cell: n => number(n.completed) },
			{
				head: 'Failed',
				class: 'num wide',
				cell: n => orDash(n.failed > 0 && percent(n.failed / (n.failed + n.completed))),
			},
			{ head: 'Dead', class: 'num wide', cell: n => tally('dead', n.dead) },
			{ head: 'Run p50', class: 'num wide', cell: n => orDash(duration(n.run_p50)) },
			{ head: 'Run p95', class: 'num', cell: n => orDash(duration(n.run_p95)) },
			{
				head: 'Trend',
				class: 'apart tight wide',
				cell: n => spark('Median run time', tone(n), n.run_trend, duration),
			},
			{
				head: h('span', { title: 'Share of the run time of all jobs' }, 'Share'),
				class: 'num wide',
				cell: n => seconds > 0 && percent(n.run_seconds / seconds),
			},
		],
		names,
		n => JSON.stringify([n.queue, n.key]),
	);
}

// The panel with what loadNames() has found in these queues. Names that have become slower come
// first, and then those with most run time.
export function namePanel(names, queues) {
	const sorted = names.toSorted((a, b) => Boolean(b.slower) - Boolean(a.slower));
	const shown = all ? sorted : sorted.slice(0, MOST_NAMES);
	const seconds = sum(names, n => n.run_seconds);
	const sampled = sum(names, n => n.sampled);
	const estimated = names.some(n => !n.exact) ? `, estimated from ${count(sampled, 'job')}` : '';
	const missing = noHistory(queues);
	const lack = 'Statistics by name and group require history.';
	return panel(
		{
			heading: 'By job name',
			about: rangeName() + estimated,
			aside:
				names.length > MOST_NAMES &&
				viewButton(
					all ? `Show the first ${MOST_NAMES}` : `Show ${count(names.length, 'name')}`,
					() => {
						all = !all;
					},
					'plain push',
				),
		},
		names.length > 0
			? [
					nameTable(shown, seconds, queues.length > 1),
					missing && h('footer', null, `${missing} ${lack}`),
				]
			: missing
				? empty('notice', missing, lack)
				: empty('ready', 'No jobs finished or failed in this period.'),
	);
}
