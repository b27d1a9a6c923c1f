// The groups: first the blocked and paused ones, then all groups or those that match a filter.

import { call } from './api.js';
import { button } from './actions.js';
import { h, number, sentence, table, when } from './dom.js';
import { fixButtons } from './fixes.js';
import { chooseQueue, only } from './queue.js';

const MANY = 1000; // the server counts no further
export const MAX_STUCK = 100; // problems() returns only the groups that have waited longest

// The problems that are blocked or paused groups.
export function stuck(problems) {
	return problems.filter(p => ['group_blocked', 'group_paused'].includes(p.kind));
}

const isBlocked = g => g.blocked_reason?.startsWith('dead job');
const isPaused = g => g.blocked_reason?.endsWith('paused');

function state(g, at) {
	const job = g.head_job_id && h('a', { href: `#job/${g.head_job_id}` }, g.head_job_id);
	const since = g.head_since && [', ', when(g.head_since, at)];
	if (isBlocked(g))
		return [h('em', null, 'blocked'), ' by dead job ', job, since, isPaused(g) && ', and paused'];
	const words = isPaused(g) ? h('em', null, 'paused') : g.worker ? `${g.worker} has it` : g.state.toLowerCase();
	return [words, since, job && [', first job ', job]];
}

function buttons(g) {
	const { queue, group_key } = g;
	const values = { queue, group_key };
	const done = `Group ${group_key} can continue.`;
	const blocked = isBlocked(g);
	const paused = isPaused(g);
	return [
		blocked && button('Run it again', { call: 'unblock_group', values, queue, done }),
		blocked && button('Skip job', { call: 'unblock_group', values: { ...values, head: 'skip' }, queue, done }),
		paused && button('Resume', { call: 'resume_group', values, queue, done }),
		!paused && !blocked && button('Pause', { call: 'pause_group', values, queue, done: `Group ${group_key} is paused.` }),
		button('Change', {
			call: 'alter_group', values, queue, ask: `Group ${group_key}. An empty field means: as the queue has it.`,
			done: `Group ${group_key} is changed.`,
			inputs: [{ label: 'Turns for each turn of the other groups', name: 'weight', value: g.weight, type: 'number', min: 1 },
				{ label: 'Jobs per interval', name: 'rate_limit', value: g.rate_limit, type: 'number', min: 1 },
				{ label: 'Interval', name: 'rate_interval', value: g.rate_interval, placeholder: '1 min' }],
		}),
	];
}

// The last row of a queue says where its list continues.
function more(rows, values) {
	const { next } = rows.findLast(g => g.next) ?? {};
	if (values.queue)
		return next && h('p', null, h('a', { href: only('groups', { ...values, after: next }) }, 'Next page'));
	return (next || rows.length === 200)
		&& h('p', { class: 'quiet' }, 'There are more groups. Choose a queue to see all of them.');
}

export default {
	title: 'Groups',
	load: query => call('groups', Object.fromEntries(new URLSearchParams(query))),
	draw({ at, rows, queues, problems }, query) {
		const values = Object.fromEntries(new URLSearchParams(query));
		const waiting = stuck(problems);
		const groups = rows.filter(g => g.group_key);
		return [
			h('h1', null, 'Blocked and paused groups'),
			waiting.length === 0 ? h('p', null, 'No group with jobs is blocked or paused.') : table('Blocked groups', [
				{ head: 'group', class: 'name', cell: p => p.key },
				{ head: 'queue', cell: p => p.queue },
				{ head: 'jobs', class: 'n', cell: p => number(p.jobs) },
				{ head: 'what', class: 'text wide', cell: p => sentence(p.message) },
				{ head: 'since', class: 'headed', cell: p => when(p.since, at) },
				{ head: 'actions', class: 'do below', cell: fixButtons },
			], waiting, p => JSON.stringify([p.queue, p.key])),
			waiting.length >= MAX_STUCK && h('p', { class: 'quiet' }, 'These have waited longest. There can be more.'),
			h('h1', null, 'All groups'),
			chooseQueue('groups', queues, values.queue,
				h('label', null, 'Key begins ', h('input', { name: 'begins', value: values.begins, spellcheck: 'false' })),
				h('label', null, h('input', { type: 'checkbox', name: 'state', value: 'BLOCKED', checked: values.state === 'BLOCKED' }),
					' Only blocked and paused')),
			groups.length === 0 ? h('p', null, 'No such group has jobs.') : table('Groups', [
				{ head: 'group', class: 'name', cell: g => g.group_key },
				{ head: 'queue', cell: g => g.queue },
				{ head: 'jobs', class: 'n', cell: g => g.jobs < MANY ? number(g.jobs) : `${number(MANY)}+` },
				{ head: 'state', class: 'text', cell: g => state(g, at) },
				{ head: 'actions', class: 'do below', cell: buttons },
			], groups, g => JSON.stringify([g.queue, g.group_key])),
			more(rows, values),
		];
	},
};
