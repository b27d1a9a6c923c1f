// The Groups screen: groups that are held up, the busiest groups, and a filterable list.

import { actionButton } from './actions.js';
import { groupJobs, parseQuery, queueFilterForm, queueUrl, screenUrl } from './urls.js';
import { fetchCached, fetchRows } from './api.js';
import { h } from './dom.js';
import {
	fixButton,
	groupResumedMessage,
	runNowOptions,
	SEEN_RETRYING,
	skipButton,
} from './fixes.js';
import {
	epochSeconds,
	formatAge,
	formatAgo,
	formatEstimate,
	formatNumber,
	pluralize,
	relativeTime,
} from './format.js';
import {
	actionColumn,
	badge,
	colored,
	emptyState,
	field,
	jobLink,
	nameLabel,
	orDash,
	pageHeader,
	panel,
	slotMeter,
	stateCount,
	stateLabel,
	table,
} from './components.js';
import { problemList } from './problems.js';

const COUNT_LIMIT = 1000; // the server caps counts at this value
const MAX_ROWS = 200; // the LIMIT in the "groups" statement
const MAX_BIGGEST_GROUPS = 20; // the LIMIT in the "biggest_groups" statement
const MAX_BUSY_GROUPS = 6;
const MAX_STUCK_GROUPS = 10;
export const STATS_WINDOW_SECONDS = 300; // averaging window for group and worker throughput

const STOPPED_KINDS = ['group_blocked', 'group_paused'];
const STATUS_FILTERS = { '': 'Any status', blocked: 'Blocked or paused', retrying: 'Retrying' };

// The age of the queue's oldest ready job (q.oldest) ignores blocked and paused groups. If such a
// group has been holding up jobs for longer than q.oldest, returns that time in seconds. Otherwise,
// returns null.
export function secondsBlocked(q, { at, problems }) {
	const seconds = problems
		.filter((p) => STOPPED_KINDS.includes(p.kind))
		.filter((p) => p.queue === q.queue && p.waiting > 0 && p.began_at)
		.map((p) => epochSeconds(at) - epochSeconds(p.began_at));
	const longest = Math.max(...seconds);
	return longest > (q.oldest ?? -Infinity) ? longest : null;
}

// Returns true if the queue retains completed jobs long enough to measure throughput.
export const retainsStatsWindow = (q) => q.keep_completed >= STATS_WINDOW_SECONDS;

// A throughput column. Rows must have a `completed` count and its accuracy, `completed_is`.
export const completedColumn = (style) => ({
	head: h(
		'span',
		{ title: `Average over the last ${formatAge(STATS_WINDOW_SECONDS)}` },
		'Completed/min',
	),
	class: `num ${style}`,
	cell: (row) =>
		orDash(
			row.completed > 0 &&
				formatEstimate((row.completed * 60) / STATS_WINDOW_SECONDS, row.completed_is),
		),
});

// Loads a queue's busiest groups, ranked by backlog and then by recent throughput.
export async function loadBusiestGroups(queue) {
	const [biggest, { rows: recentStats }] = await Promise.all([
		fetchCached('biggest_groups', { queue }),
		fetchCached('job_stats', { queue, per: 'group', period: STATS_WINDOW_SECONDS }),
	]);
	const groups = new Map(biggest.rows.map((g) => [g.group_key, g]));
	const moreGroups = groups.size === MAX_BIGGEST_GROUPS;
	for (const { key, completed, completed_is } of recentStats.filter((g) => g.key)) {
		// A group missing from `biggest` can be assumed empty only if that list wasn't truncated.
		if (groups.has(key) || !moreGroups)
			groups.set(key, {
				group_key: key,
				ready: 0,
				active: 0,
				...groups.get(key),
				completed,
				completed_is,
			});
	}
	const sorted = [...groups.values()].sort(
		(a, b) => b.ready - a.ready || (b.completed ?? 0) - (a.completed ?? 0),
	);
	return {
		groups: sorted.slice(0, MAX_BIGGEST_GROUPS),
		moreGroups: moreGroups || groups.size > MAX_BIGGEST_GROUPS,
		groupsAge: biggest.age,
		recentStats,
	};
}

function slotUsage(g, limit) {
	return [
		slotMeter('active', g.active, limit),
		`${formatNumber(g.active)} / ${formatNumber(limit)} `,
		g.state === 'full' && colored('warning', 'at limit'),
		g.state === 'blocked' && colored('dead', 'blocked'),
	];
}

// Renders the result of loadBusiestGroups(). `about` optionally names the queue. The counts are
// cached and can lag behind the rest of the screen, so the panel shows their age.
export function busiestGroupsPanel(q, { groups, groupsAge }, about) {
	const counted = `counted ${formatAgo(groupsAge)}`;
	const all =
		!about &&
		h('a', { class: 'link push', href: screenUrl('groups', { queue: q.queue }) }, 'All groups');
	return (
		groups.length > 0 &&
		panel(
			{ heading: 'Busiest groups', about: [about && [about, ', '], counted], aside: all },
			table(
				'Busiest groups',
				[
					{
						head: 'Group',
						main: true,
						cell: (g) =>
							nameLabel(g.group_key, queueUrl(q.queue, ...groupJobs(g.group_key))),
					},
					{
						head: 'Active / limit',
						cell: (g) => slotUsage(g, g.concurrency ?? q.group_concurrency ?? 1),
					},
					{ head: 'Waiting', class: 'num', cell: (g) => stateCount('ready', g.ready) },
					{
						head: 'Oldest',
						class: 'num wide',
						cell: (g) => orDash(g.ready > 0 && formatAge(g.oldest)),
					},
					retainsStatsWindow(q) && completedColumn('wide'),
				],
				groups.slice(0, MAX_BUSY_GROUPS),
				(g) => g.group_key,
			),
		)
	);
}

function groupStatus(g) {
	if (g.blocked) return badge('critical', g.paused ? 'Blocked and paused' : 'Blocked');
	if (g.paused) return badge('notice', 'Paused', 'suspended');
	if (g.retrying) return badge('warning', 'Retrying', 'retry');
	if (g.state === 'full') return badge('warning', 'At limit', 'active');
	const [symbol, text] = {
		leased: ['active'],
		migrating: ['active', 'Moving'],
		wait: ['delayed'],
		ready: ['ready'],
	}[g.state] ?? ['ready', 'Idle'];
	return stateLabel(symbol, text);
}

// Dialog fields for editing a queue's or group's rate limit.
export const rateInputs = ({ rate_limit, rate_interval }) => [
	{
		label: 'Jobs per interval',
		hint: 'weighted by job cost',
		name: 'rate_limit',
		value: rate_limit,
		type: 'number',
		min: 1,
	},
	{ label: 'Interval', hint: 'such as 1 min', name: 'rate_interval', value: rate_interval },
];

function groupButtons(g) {
	const { queue, group_key, paused, weight, concurrency, rate_limit, rate_interval } = g;
	const action = { values: { queue, group_key, seen: { paused } }, queue, style: 'plain' };
	const blocked = { queue, key: group_key, blocking_job: g.head_job_id, as_of: g.as_of };
	return [
		g.blocked && [
			fixButton({ ...blocked, fix_function: 'unblock_group' }, 'plain'),
			skipButton(blocked, 'plain'),
		],
		g.retrying &&
			actionButton('Run now', { ...action, ...runNowOptions(g.head_job_id, SEEN_RETRYING) }),
		paused &&
			actionButton('Resume', {
				...action,
				call: 'resume_group',
				done: groupResumedMessage(group_key),
			}),
		!paused &&
			!g.blocked &&
			actionButton('Pause', {
				...action,
				call: 'pause_group',
				done: `Group ${group_key} is paused.`,
			}),
		actionButton('Edit', {
			...action,
			call: 'alter_group',
			values: { queue, group_key, seen: { weight, concurrency, rate_limit, rate_interval } },
			prompt: `Edit limits for group ${group_key}`,
			confirmLabel: 'Save',
			about: 'Leave a field empty to use the queue setting.',
			done: `Updated group ${group_key}.`,
			inputs: [
				{
					label: 'Weight',
					hint: 'scheduling share relative to other groups',
					name: 'weight',
					value: g.weight,
					type: 'number',
					min: 1,
				},
				...(g.concurrency
					? [
							{
								label: 'Concurrent jobs',
								name: 'concurrency',
								value: g.concurrency,
								type: 'number',
								min: 1,
							},
						]
					: []),
				...rateInputs(g),
			],
		}),
	];
}

// Renders the pagination footer. Each queue's last row carries the cursor for its next page.
function pagingFooter(rows, values) {
	const { next } = rows.findLast((g) => g.next) ?? {};
	if (values.queue)
		return (
			next &&
			h(
				'footer',
				null,
				h(
					'a',
					{
						class: 'button push',
						href: screenUrl('groups', { ...values, start_after: next }),
					},
					'Next',
				),
			)
		);
	return (
		(next || rows.length === MAX_ROWS) &&
		h('footer', null, 'There may be more groups. Choose a queue to see all of them.')
	);
}

function groupTable(groups, at) {
	return table(
		'Groups',
		[
			{
				head: 'Group',
				main: true,
				cell: (g) => nameLabel(g.group_key, queueUrl(g.queue, ...groupJobs(g.group_key))),
			},
			{
				head: 'Queue',
				class: 'wide',
				cell: (g) => nameLabel(g.queue, queueUrl(g.queue), 'link'),
			},
			{ head: 'Status', cell: groupStatus },
			{
				head: 'Jobs',
				class: 'num',
				cell: (g) =>
					orDash(
						g.jobs > 0 &&
							(g.jobs < COUNT_LIMIT
								? formatNumber(g.jobs)
								: `${formatNumber(COUNT_LIMIT)}+`),
					),
			},
			{
				head: 'Active / limit',
				class: 'apart wide',
				cell: (g) => slotUsage({ active: g.active }, g.concurrency ?? 1),
			},
			{
				head: 'First job',
				class: 'wide',
				cell: (g) => orDash(g.head_job_id && jobLink(g.head_job_id)),
			},
			{ head: 'Worker', class: 'optional', cell: (g) => orDash(nameLabel(g.worker)) },
			{
				head: 'Since',
				class: 'num optional',
				cell: (g) => orDash(relativeTime(g.wait_began_at, at)),
			},
			actionColumn(groupButtons, 'stacked'),
		],
		groups,
		(g) => JSON.stringify([g.queue, g.group_key]),
	);
}

export default {
	title: 'Groups',
	requiredAccess: 'reads',
	async load(query) {
		const values = parseQuery(query);
		const { rows } = await fetchRows('groups', values);
		// If no queue is selected, show the busiest groups for the queue that contains the largest
		// listed group.
		const queue =
			values.queue ??
			rows.filter((g) => g.group_key).toSorted((a, b) => b.jobs - a.jobs)[0]?.queue;
		return {
			rows,
			queue,
			...(queue && !values.begins && !values.state && !values.start_after
				? await loadBusiestGroups(queue)
				: { groups: [] }),
		};
	},
	draw(data, query) {
		const { at, rows, queues, problems, queue } = data;
		const values = parseQuery(query);
		const all = problems.filter(
			(p) =>
				[...STOPPED_KINDS, 'group_retrying'].includes(p.kind) &&
				p.queue === (values.queue || p.queue),
		);
		const stuckGroups = all.filter((p) => p.key);
		const groups = rows.filter((g) => g.group_key);
		return [
			pageHeader(at, 'Groups', 'jobs with the same group key run in order or share a limit'),
			stuckGroups.length > 0 &&
				panel(
					{
						heading: 'Blocked, retrying and paused',
						about:
							stuckGroups.length > MAX_STUCK_GROUPS
								? `the ${MAX_STUCK_GROUPS} worst`
								: pluralize(
										stuckGroups.length,
										'group',
										all.length > stuckGroups.length,
									),
					},
					problemList(stuckGroups.slice(0, MAX_STUCK_GROUPS), data),
				),
			busiestGroupsPanel(queues.find((q) => q.queue === queue) ?? { queue }, data, [
				'in ',
				nameLabel(queue, queue && queueUrl(queue)),
			]),
			h(
				'section',
				{ class: 'panel', 'data-key': 'groups' },
				queueFilterForm(
					'groups',
					queues,
					values.queue,
					field('Key begins with', { name: 'begins', value: values.begins }),
					h(
						'select',
						{ class: 'field', name: 'state', 'aria-label': 'Status' },
						Object.entries(STATUS_FILTERS).map(([value, text]) =>
							h('option', { value, selected: value === values.state }, text),
						),
					),
				),
				groups.length > 0
					? groupTable(groups, at)
					: emptyState(
							'ready',
							'No matching groups.',
							'To add a job to a group, enqueue it with a group key.',
						),
				pagingFooter(rows, values),
			),
		];
	},
};
