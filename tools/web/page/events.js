// What happens just now, the newest first.

import { button, viewButton } from './actions.js';
import { chooseQueue, queueAddress, valuesOf } from './addresses.js';
import { call, offers } from './api.js';
import { h } from './dom.js';
import { capital, count, moment, number, span } from './format.js';
import {
	actionColumn,
	code,
	empty,
	icon,
	jobLink,
	jobName,
	joined,
	name,
	orDash,
	table,
	title,
} from './parts.js';

const KEPT = 500;
const FAILURES = ['failed', 'dead', 'group_blocked'];

// The icon and the tone of each event that is not named like a state.
const ICONS = {
	waiting: ['ready'],
	failed: ['failed', 'warning'],
	retrying: ['delayed'],
	deleted: ['trash', 'notice'],
	group_blocked: ['critical'],
	group_unblocked: ['play', 'notice'],
};
const STATES = ['active', 'suspended', 'completed', 'dead', 'cancelled', 'expired'];

let events = [];
let after = null;
let queue = null; // whose events these are. Null: those of all queues
let held = false;

function kind({ event }) {
	const symbol = STATES.includes(event) ? [event] : (ICONS[event] ?? ['warning']);
	return h('span', { class: 'state' }, icon(...symbol), capital(event.replace('_', ' ')));
}

function detail(e) {
	if (e.event === 'lost')
		return `${e.count ? `Up to ${number(e.count)}` : 'Some'} events may be missing here.`;
	return [
		joined(
			e.attempt > 0 && `attempt ${e.attempt} of ${e.max_attempts}`,
			e.delay > 0 && `starts in ${span(e.delay)}`,
			e.count && number(e.count),
		),
		' ',
		code(e.error),
	];
}

const reportsFailures = q =>
	q.events?.includes('all') || FAILURES.every(event => q.events?.includes(event));

// The queues that do not report failures. There can be many, so the buttons are folded up.
function silent(queues) {
	const quiet = queues.filter(q => offers('alter_queue', q.queue) && !reportsFailures(q));
	return (
		quiet.length > 0 &&
		h(
			'details',
			{ class: 'panel', 'data-key': 'silent' },
			h(
				'summary',
				null,
				`Failure events are turned off in ${count(quiet.length, 'queue')}`,
			),
			table(
				'Queues without events',
				[
					{ head: 'Queue', main: true, cell: q => name(q.queue) },
					actionColumn(q =>
						button('Turn them on', {
							call: 'alter_queue',
							queue: q.queue,
							done: `${q.queue} now publishes failure events.`,
							values: {
								queue: q.queue,
								events: [...new Set([...(q.events ?? []), ...FAILURES])],
							},
						}),
					),
				],
				quiet,
				q => q.queue,
			),
		)
	);
}

export default {
	title: 'Events',
	right: 'reads',
	async load(query) {
		const chosen = valuesOf(query).queue ?? null;
		if (chosen !== queue) [queue, after, events, held] = [chosen, null, [], false];
		const from = after;
		const { rows } = await call('events', { start_after: after, queue });
		if (!held && chosen === queue && from === after) {
			after = rows.at(-1)?.position ?? after;
			events = [...rows.reverse(), ...events].slice(0, KEPT);
		}
		return {};
	},
	draw: ({ at, queues }) => [
		title(
			at,
			'Events',
			events.length > 0 && `the last ${count(events.length, 'event')}, newest first`,
			viewButton([icon(held ? 'play' : 'pause', ''), held ? 'Unfreeze' : 'Freeze'], () => {
				held = !held;
			}),
		),
		silent(queues),
		h(
			'section',
			{ class: 'panel', 'data-key': 'events' },
			chooseQueue('events', queues, queue),
			events.length === 0
				? empty(
						'ready',
						'No events yet.',
						'A queue publishes only the events listed in its ',
						code('events'),
						' setting.',
					)
				: table(
						'Events',
						[
							{ head: 'Time', cell: e => moment(e.at) },
							{ head: 'Event', cell: kind },
							{ head: 'Job', cell: e => orDash(e.id && jobLink(e.id)) },
							{ head: 'Name', class: 'wide', cell: e => orDash(jobName(e.name)) },
							{
								head: 'Queue',
								class: 'wide',
								cell: e => e.queue && name(e.queue, queueAddress(e.queue), 'link'),
							},
							{
								head: 'Group',
								class: 'optional',
								cell: e => orDash(name(e.group_key)),
							},
							{ head: 'Detail', class: 'clip wide quiet', cell: detail },
						],
						events,
						e => e.position,
					),
		),
	],
};
