// What happens just now, the newest first.

import { call, needs } from './api.js';
import { button } from './actions.js';
import { clock, count, h, number, span, table } from './dom.js';
import { chooseQueue } from './queue.js';

const KEPT = 500;
let events = [];
let after = null;
let queue = null; // whose events these are. Null: those of all queues
let held = false;

function sentence(e) {
	return [
		e.event === 'lost' ? `Up to ${e.count ?? 'some'} events are missing here.` : e.event.replace('_', ' '),
		e.id && [' ', h('a', { href: `#job/${e.id}` }, e.id)], e.name && ` ${e.name}`,
		e.delay > 0 && ` in ${span(e.delay)}`, e.attempt > 0 && `, attempt ${e.attempt} of ${e.max_attempts}`,
		e.group_key && `, group ${e.group_key}`, e.count && e.event !== 'lost' && `, ${number(e.count)}`,
		e.error && `: ${e.error}`,
	];
}

const FAILURES = ['failed', 'dead', 'group_blocked'];

const reportsFailures = q => q.events?.includes('all') || FAILURES.every(event => q.events?.includes(event));

// The queues that do not report failures. There can be many, so the buttons are folded up.
function silent(queues) {
	const quiet = queues.filter(q => !reportsFailures(q));
	return needs.alter_queue && quiet.length > 0 && h('details', null,
		h('summary', null, `Events about failures are turned off in ${count(quiet.length, 'queue')}`),
		quiet.map(q => h('p', null, `${q.queue} `, button('Turn them on', {
			call: 'alter_queue', queue: q.queue, done: `${q.queue} reports failures from now on.`,
			values: { name: q.queue, events: [...new Set([...q.events ?? [], ...FAILURES])] },
		}))));
}

export default {
	title: 'Events',
	async load(query) {
		const chosen = new URLSearchParams(query).get('queue');
		if (chosen !== queue)
			[queue, after, events, held] = [chosen, null, [], false];
		const answer = await call('events', { after, queue });
		if (!held && chosen === queue) {
			after = answer.rows.at(-1)?.position ?? after;
			events = [...answer.rows.reverse(), ...events].slice(0, KEPT);
		}
		return answer;
	},
	draw: ({ queues }) => [
		h('h1', null, 'Events ', h('button', { type: 'button', act: () => { held = !held; } }, held ? 'Continue' : 'Hold')),
		silent(queues),
		chooseQueue('events', queues, queue),
		events.length === 0
			? h('p', null, 'No events.')
			: [h('p', { class: 'quiet' }, `The last ${count(events.length, 'event')}.`), table('Events', [
				{ head: 'at', cell: e => clock(e.at) },
				{ head: 'queue', class: 'name', cell: e => e.queue },
				{ head: 'event', class: 'text', cell: sentence },
			], events, e => e.position)],
	],
};
