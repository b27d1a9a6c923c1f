// The groups: first the blocked and paused ones, then the busiest, then all that match a filter.

import { button } from './actions.js';
import { chooseQueue, only, queueAddress, valuesOf } from './addresses.js';
import { call, callSeldom } from './api.js';
import { h } from './dom.js';
import { fixButton, skipButton } from './fixes.js';
import { ago, count, figure, number, secondsOf, span, when } from './format.js';
import {
	actionColumn,
	badge,
	empty,
	field,
	jobLink,
	name,
	orDash,
	panel,
	slots,
	state,
	table,
	tally,
	title,
	toned,
} from './parts.js';
import { problemList } from './problems.js';
import { rateInputs } from './queue.js';

const MANY = 1000; // the server counts no further
const MOST_ROWS = 200; // of the statement groups
const MOST_BIGGEST = 20; // of the statement biggest_groups
const MOST_BUSY = 6;
const MOST_STUCK = 10;
export const LATELY = 300; // seconds for which the completed jobs of groups and workers are counted

// The problems that are blocked or paused groups.
export const stuck = problems =>
	problems.filter(p => ['group_blocked', 'group_paused'].includes(p.kind));

// The server leaves blocked and paused groups out of the age of the oldest ready job. Returns for
// how many seconds such a group has held jobs of the queue, if that is longer. Otherwise null.
export function heldFor(q, { at, problems }) {
	const seconds = stuck(problems)
		.filter(p => p.queue === q.queue && p.waiting > 0 && p.began_at)
		.map(p => secondsOf(at) - secondsOf(p.began_at));
	const longest = Math.max(...seconds);
	return longest > (q.oldest ?? -Infinity) ? longest : null;
}

// Returns true if the history of the queue is long enough to count its completed jobs.
export const keepsLately = q => q.keep_completed >= LATELY;

// The column for rows with "completed" and its accuracy "completed_is".
export const completedColumn = style => ({
	head: h('span', { title: `Average over the last ${span(LATELY)}` }, 'Completed/min'),
	class: `num ${style}`,
	cell: row =>
		orDash(row.completed > 0 && figure((row.completed * 60) / LATELY, row.completed_is)),
});

// Asks for the groups of a queue that have the longest backlogs, or have lately completed most
// jobs.
export async function loadBusiest(queue) {
	const [biggest, { rows: lately }] = await Promise.all([
		callSeldom('biggest_groups', { queue }),
		callSeldom('job_stats', { queue, per: 'group', period: LATELY }),
	]);
	const groups = new Map(biggest.rows.map(g => [g.group_key, g]));
	const moreGroups = groups.size === MOST_BIGGEST;
	for (const { key, completed, completed_is } of lately.filter(g => g.key)) {
		// If the list is not whole, a group that it lacks may still have jobs.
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
		groups: sorted.slice(0, MOST_BIGGEST),
		moreGroups: moreGroups || groups.size > MOST_BIGGEST,
		groupsAge: biggest.age,
		lately,
	};
}

function use(g, limit) {
	return [
		slots('active', g.active, limit),
		`${number(g.active)} / ${number(limit)} `,
		g.state === 'full' && toned('warning', 'at limit'),
		g.state === 'blocked' && toned('dead', 'blocked'),
	];
}

// The panel with the groups that loadBusiest() has found. "about" says of which queue they are.
// They are counted less often than the rest of the screen, so the panel says when.
export function busiestGroups(q, { groups, groupsAge }, about) {
	const counted = `counted ${ago(groupsAge)}`;
	const all =
		!about &&
		h('a', { class: 'link push', href: only('groups', { queue: q.queue }) }, 'All groups');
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
						cell: g =>
							name(
								g.group_key,
								queueAddress(q.queue, 'ready', { group_key: g.group_key }),
							),
					},
					{
						head: 'Active / limit',
						cell: g => use(g, g.concurrency ?? q.group_concurrency ?? 1),
					},
					{ head: 'Waiting', class: 'num', cell: g => tally('ready', g.ready) },
					{
						head: 'Oldest',
						class: 'num wide',
						cell: g => orDash(g.ready > 0 && span(g.oldest)),
					},
					keepsLately(q) && completedColumn('wide'),
				],
				groups.slice(0, MOST_BUSY),
				g => g.group_key,
			),
		)
	);
}

function status(g) {
	if (g.blocked) return badge('critical', g.paused ? 'Blocked and paused' : 'Blocked');
	if (g.paused) return badge('notice', 'Paused', 'suspended');
	if (g.state === 'full') return badge('warning', 'At limit', 'active');
	const [symbol, text] = {
		leased: ['active'],
		migrating: ['active', 'Moving'],
		wait: ['delayed'],
		ready: ['ready'],
	}[g.state] ?? ['ready', 'Idle'];
	return state(symbol, text);
}

function buttons(g) {
	const { queue, group_key } = g;
	const action = { values: { queue, group_key }, queue, style: 'plain' };
	return [
		g.blocked && [
			fixButton(
				{
					fix_function: 'unblock_group',
					fix_arguments: action.values,
					queue,
					key: group_key,
				},
				'plain',
			),
			skipButton(queue, group_key, 'plain'),
		],
		g.paused &&
			button('Resume', {
				...action,
				call: 'resume_group',
				done: g.blocked
					? `Group ${group_key} is no longer paused, but its dead job still blocks it.`
					: `Resumed group ${group_key}.`,
			}),
		!g.paused &&
			!g.blocked &&
			button('Pause', {
				...action,
				call: 'pause_group',
				done: `Group ${group_key} is paused.`,
			}),
		button('Edit', {
			...action,
			call: 'alter_group',
			ask: `Edit limits for group ${group_key}`,
			yes: 'Save',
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

// The last row of a queue says where its list continues.
function more(rows, values) {
	const { next } = rows.findLast(g => g.next) ?? {};
	if (values.queue)
		return (
			next &&
			h(
				'footer',
				null,
				h(
					'a',
					{ class: 'button push', href: only('groups', { ...values, start_after: next }) },
					'Next',
				),
			)
		);
	return (
		(next || rows.length === MOST_ROWS) &&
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
				cell: g =>
					name(g.group_key, queueAddress(g.queue, 'ready', { group_key: g.group_key })),
			},
			{
				head: 'Queue',
				class: 'wide',
				cell: g => name(g.queue, queueAddress(g.queue), 'link'),
			},
			{ head: 'Status', cell: status },
			{
				head: 'Jobs',
				class: 'num',
				cell: g =>
					orDash(g.jobs > 0 && (g.jobs < MANY ? number(g.jobs) : `${number(MANY)}+`)),
			},
			{
				head: 'Active / limit',
				class: 'apart wide',
				cell: g => use({ active: g.active }, g.concurrency ?? 1),
			},
			{
				head: 'First job',
				class: 'wide',
				cell: g => orDash(g.head_job_id && jobLink(g.head_job_id)),
			},
			{ head: 'Worker', class: 'optional', cell: g => orDash(name(g.worker)) },
			{ head: 'Since', class: 'num optional', cell: g => orDash(when(g.wait_began_at, at)) },
			actionColumn(buttons),
		],
		groups,
		g => JSON.stringify([g.queue, g.group_key]),
	);
}

export default {
	title: 'Groups',
	right: 'reads',
	async load(query) {
		const values = valuesOf(query);
		const { rows } = await call('groups', values);
		// Without a choice, the busiest groups are those of the queue with the longest backlog in
		// the list.
		const queue =
			values.queue ??
			rows.filter(g => g.group_key).toSorted((a, b) => b.jobs - a.jobs)[0]?.queue;
		return {
			rows,
			queue,
			...(queue && !values.begins && !values.state && !values.start_after
				? await loadBusiest(queue)
				: { groups: [] }),
		};
	},
	draw(data, query) {
		const { at, rows, queues, problems, queue } = data;
		const values = valuesOf(query);
		const all = stuck(problems).filter(p => p.queue === (values.queue || p.queue));
		const held = all.filter(p => p.key);
		const groups = rows.filter(g => g.group_key);
		return [
			title(at, 'Groups', 'jobs with the same group key run in order or share a limit'),
			held.length > 0 &&
				panel(
					{
						heading: 'Blocked and paused',
						about:
							held.length > MOST_STUCK
								? `the ${MOST_STUCK} worst`
								: count(held.length, 'group', all.length > held.length),
					},
					problemList(held.slice(0, MOST_STUCK), data),
				),
			busiestGroups(queues.find(q => q.queue === queue) ?? { queue }, data, [
				'in ',
				name(queue, queue && queueAddress(queue)),
			]),
			h(
				'section',
				{ class: 'panel', 'data-key': 'groups' },
				chooseQueue(
					'groups',
					queues,
					values.queue,
					field('Key begins with', { name: 'begins', value: values.begins }),
					h(
						'label',
						null,
						h('input', {
							type: 'checkbox',
							name: 'state',
							value: 'blocked',
							checked: values.state === 'blocked',
						}),
						' Only blocked and paused',
					),
				),
				groups.length > 0
					? groupTable(groups, at)
					: empty(
							'ready',
							'No matching groups.',
							'To add a job to a group, enqueue it with a group key.',
						),
				more(rows, values),
			),
		];
	},
};
