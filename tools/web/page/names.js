// The run times and failures by job name, of one queue or of all.

import { viewButton } from './actions.js';
import { queueAddress } from './addresses.js';
import { h } from './dom.js';
import { rangeName, rangeSeconds } from './flow.js';
import { count, duration, figure, listed, percent, secondsOf, sum, timeOfDay } from './format.js';
import {
	badge,
	empty,
	faint,
	jobName,
	name,
	onPhone,
	orDash,
	panel,
	spark,
	table,
	toned,
} from './parts.js';

const MOST_NAMES = 12;
let all = false; // whether all names are shown

// Says which of these queues delete their jobs at their end. Returns false if none does.
export function noHistory(queues) {
	const names = queues.filter(q => q.keep_completed === 0).map(q => q.queue);
	const keep = names.length === 1 ? 'keeps' : 'keep';
	return names.length > 0 && `${listed(names)} ${keep} no history: keep_completed is 0.`;
}

// Returns true if a retention setting may have deleted jobs that finished in the chosen range.
const forgets = (q, setting) =>
	q[setting] < Math.min(rangeSeconds(), secondsOf(q.clock) - secondsOf(q.created_at));

const RETENTION = {
	completed: ['keep_completed'],
	failed: ['keep_completed', 'keep_dead'],
	dead: ['keep_dead'],
};

function retentionNote(queues) {
	const short = queues.filter(
		q => q.keep_completed > 0 && RETENTION.failed.some(setting => forgets(q, setting)),
	);
	return (
		short.length > 0 &&
		`Jobs in ${listed(short.map(q => q.queue))} are not retained for the whole period.`
	);
}

function nameTable(names, queues) {
	const withQueue = queues.length > 1;
	const partial = (n, column) =>
		queues.some(q => q.queue === n.queue && RETENTION[column].some(key => forgets(q, key)));
	const isBound = (n, column) => n[`${column}_is`] === 'at_least' || partial(n, column);
	const counted = (n, column) =>
		n[`${column}_is`] === 'about'
			? figure(n[column], 'about') + (partial(n, column) ? '+' : '')
			: figure(n[column], isBound(n, column) ? 'at_least' : 'exact');
	const none = (n, column) => faint(isBound(n, column) ? counted(n, column) : '–');
	// A ratio of lower bounds would mean nothing.
	const failureRate = n =>
		!isBound(n, 'failed') &&
		!isBound(n, 'completed') &&
		faint(` (${percent(n.failed / (n.failed + n.completed))})`);
	const share = n =>
		n.all_seconds > 0 &&
		n.completed_is !== 'at_least' &&
		`${n.exact ? '' : 'about '}${percent(n.run_seconds / n.all_seconds)}`;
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
						? jobName(n.key, queueAddress(n.queue, 'all', { name: n.key }))
						: faint('no name'),
					' ',
					n.slower && badge('warning', `slower ${n.slower}`),
					withQueue && onPhone(queue(n)),
				],
			},
			withQueue && { head: 'Queue', class: 'wide', cell: queue },
			{ head: 'Completed', class: 'num wide', cell: n => counted(n, 'completed') },
			{
				head: 'Failed attempts',
				class: 'num wide',
				cell: n => (n.failed ? [counted(n, 'failed'), failureRate(n)] : none(n, 'failed')),
			},
			{
				head: 'Dead',
				class: 'num wide',
				cell: n => (n.dead ? toned('dead', counted(n, 'dead')) : none(n, 'dead')),
			},
			{ head: 'Run p50', class: 'num wide', cell: n => orDash(duration(n.run_p50)) },
			{ head: 'Run p95', class: 'num', cell: n => orDash(duration(n.run_p95)) },
			{
				head: 'Trend',
				class: 'apart tight optional',
				cell: n => spark('Median run time', tone(n), n.run_trend, duration),
			},
			{
				head: h('span', { title: 'Share of the run time of all retained jobs' }, 'Share'),
				class: 'num wide',
				cell: n => orDash(share(n)),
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
	const sampled = sum(names, n => n.sampled);
	const estimated = names.some(n => !n.exact) ? `, estimated from ${count(sampled, 'job')}` : '';
	const missing = noHistory(queues);
	const lack = 'Statistics by name and group require history.';
	const notes = [
		missing && `${missing} ${lack}`,
		retentionNote(queues),
		(estimated || names.some(n => n.failed_is !== 'exact')) &&
			'Some names may be missing, because not all jobs were read.',
		names[0]?.more && 'Only the names with the highest total run time are listed.',
	].filter(Boolean);
	// The statistics are refreshed less often than the rest of the screen.
	const until = names.length > 0 ? ` up to ${timeOfDay(names[0].clock)}` : '';
	return panel(
		{
			heading: 'By job name',
			about: rangeName() + until + estimated,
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
					nameTable(shown, queues),
					notes.length > 0 && h('footer', null, notes.join(' ')),
				]
			: missing
				? empty('notice', missing, lack)
				: empty('ready', 'No completed or failed jobs found in this period.', ...notes),
	);
}
