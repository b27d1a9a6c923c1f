// Run time and failure statistics by job name, for one queue or all queues.

import { viewButton } from './actions.js';
import { nameFilter, queueUrl } from './urls.js';
import { runsCommands } from './api.js';
import { h } from './dom.js';
import { rangeName, rangeSeconds } from './flow.js';
import {
	epochSeconds,
	formatDuration,
	formatEstimate,
	formatList,
	formatPercent,
	pluralize,
	sum,
	timeOfDay,
} from './format.js';
import {
	badge,
	colored,
	EARLIER_ROUNDS,
	emptyState,
	faint,
	jobName,
	mobileOnly,
	nameLabel,
	orDash,
	panel,
	sparkline,
	table,
} from './components.js';

const MAX_NAMES = 12;
let showAll = false; // true if the list is expanded beyond MAX_NAMES

// Returns a notice naming the queues that don't retain completed jobs, or false if they all do.
export function noHistoryNotice(queues) {
	const names = queues.filter((q) => q.keep_completed === 0).map((q) => q.queue);
	const keep = names.length === 1 ? 'keeps' : 'keep';
	return names.length > 0 && `${formatList(names)} ${keep} no history: keep_completed is 0.`;
}

// Returns true if a retention setting may have deleted jobs that finished in the chosen range.
const isRetentionTooShort = (q, setting) =>
	(q[setting] ?? Infinity) <
	Math.min(rangeSeconds(), epochSeconds(q.clock) - epochSeconds(q.created_at));

const RETENTION_SETTINGS = {
	completed: ['keep_completed'],
	failed: ['keep_completed', 'keep_dead'],
	dead: ['keep_dead'],
};

function retentionNote(queues) {
	const short = queues.filter(
		(q) =>
			q.keep_completed > 0 &&
			RETENTION_SETTINGS.failed.some((setting) => isRetentionTooShort(q, setting)),
	);
	return (
		short.length > 0 &&
		`Jobs in ${formatList(short.map((q) => q.queue))} are not retained for the whole period.`
	);
}

function nameTable(names, queues) {
	const withQueue = queues.length > 1;
	const partial = (n, column) =>
		queues.some(
			(q) =>
				q.queue === n.queue &&
				RETENTION_SETTINGS[column].some((key) => isRetentionTooShort(q, key)),
		);
	const isLowerBound = (n, column) => n[`${column}_is`] === 'at_least' || partial(n, column);
	const formatCount = (n, column) =>
		n[`${column}_is`] === 'about'
			? formatEstimate(n[column], 'about') + (partial(n, column) ? '+' : '')
			: formatEstimate(n[column], isLowerBound(n, column) ? 'at_least' : 'exact');
	const none = (n, column) => faint(isLowerBound(n, column) ? formatCount(n, column) : '–');
	// Omit the failure rate if either count is only a lower bound, as the ratio would be
	// meaningless.
	const failureRate = (n) =>
		!isLowerBound(n, 'failed') &&
		!isLowerBound(n, 'completed') &&
		faint(` (${formatPercent(n.failed / (n.failed + n.completed))})`);
	const share = (n) =>
		n.all_seconds > 0 &&
		n.completed_is !== 'at_least' &&
		`${n.exact ? '' : 'about '}${formatPercent(n.run_seconds / n.all_seconds)}`;
	const queue = (n) => nameLabel(n.queue, queueUrl(n.queue), 'link');
	const tone = (n) => (n.slower ? 'warning' : 'series');
	return table(
		'Job names',
		[
			{
				head: 'Name',
				main: true,
				cell: (n) => [
					jobName(
						n.key ?? (runsCommands(n.queue) ? 'SQL command' : '(no name)'),
						queueUrl(n.queue, 'all', nameFilter(n.key)),
					),
					' ',
					n.slower && badge('warning', `slower ${n.slower}`),
					withQueue && mobileOnly(queue(n)),
				],
			},
			withQueue && { head: 'Queue', class: 'wide', cell: queue },
			{ head: 'Completed', class: 'num wide', cell: (n) => formatCount(n, 'completed') },
			{
				head: 'Failed attempts',
				class: 'num wide',
				cell: (n) =>
					n.failed ? [formatCount(n, 'failed'), failureRate(n)] : none(n, 'failed'),
			},
			{
				head: 'Dead',
				class: 'num wide',
				cell: (n) => (n.dead ? colored('dead', formatCount(n, 'dead')) : none(n, 'dead')),
			},
			{ head: 'Run p50', class: 'num wide', cell: (n) => orDash(formatDuration(n.run_p50)) },
			{ head: 'Run p95', class: 'num', cell: (n) => orDash(formatDuration(n.run_p95)) },
			{
				head: 'Trend',
				class: 'apart tight optional',
				cell: (n) => sparkline('Median run time', tone(n), n.run_trend, formatDuration),
			},
			{
				head: h(
					'span',
					{ title: 'Percentage of total run time (retained jobs only)' },
					'Share',
				),
				class: 'num wide',
				cell: (n) => orDash(share(n)),
			},
		],
		names,
		(n) => JSON.stringify([n.queue, n.key]),
	);
}

// Renders the result of loadNameStats(). Job names that have slowed down come first, followed by
// the rest in order of total run time.
export function namePanel(names, queues) {
	const sorted = names.toSorted((a, b) => Boolean(b.slower) - Boolean(a.slower));
	const shown = showAll ? sorted : sorted.slice(0, MAX_NAMES);
	const sampled = sum(names, (n) => n.sampled);
	const estimated = names.some((n) => !n.exact)
		? `, estimated from ${pluralize(sampled, 'job')}`
		: '';
	const missing = noHistoryNotice(queues);
	const historyHint = 'Statistics by name and group require history.';
	const notes = [
		missing && `${missing} ${historyHint}`,
		retentionNote(queues),
		(estimated || names.some((n) => n.failed_is !== 'exact')) &&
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
				names.length > MAX_NAMES &&
				viewButton(
					showAll
						? `Show the first ${MAX_NAMES}`
						: `Show ${pluralize(names.length, 'name')}`,
					() => {
						showAll = !showAll;
					},
					'plain push',
				),
		},
		names.length > 0
			? [nameTable(shown, queues), notes.length > 0 && h('footer', null, notes.join(' '))]
			: missing
				? emptyState('notice', missing, historyHint)
				: emptyState(
						'ready',
						'No completed or failed jobs found in this period.',
						[...notes, EARLIER_ROUNDS].join(' '),
					),
	);
}
