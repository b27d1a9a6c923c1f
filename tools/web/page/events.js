// The Events screen: a live feed of events, newest first.

import { actionButton, viewButton } from './actions.js';
import { parseQuery, queueFilterForm, queueUrl } from './urls.js';
import { fetchRows, isActionAvailable } from './api.js';
import { nameCell } from './commands.js';
import { h } from './dom.js';
import { restartNotice } from './flow.js';
import { capitalize, formatAge, formatNumber, pluralize, timeElement } from './format.js';
import {
	actionColumn,
	code,
	emptyState,
	icon,
	jobLink,
	joinWithDots,
	nameLabel,
	orDash,
	pageHeader,
	table,
} from './components.js';

const MAX_EVENTS = 500;
const FAILURE_EVENTS = ['failed', 'dead', 'group_blocked'];

// The [icon, tone] for events that aren't named after a job state.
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
let lastPosition = null;
let queue = null; // the queue filter, or null for all queues
let frozen = false;

function eventLabel({ event }) {
	const symbol = STATES.includes(event) ? [event] : (ICONS[event] ?? ['warning']);
	return h('span', { class: 'state' }, icon(...symbol), capitalize(event.replace('_', ' ')));
}

function eventDetail(e) {
	if (e.event === 'lost')
		return `${e.count ? `Up to ${formatNumber(e.count)}` : 'Some'} events may be missing here.`;
	return [
		joinWithDots(
			e.attempt > 0 && `attempt ${e.attempt} of ${e.max_attempts}`,
			e.delay > 0 && `starts in ${formatAge(e.delay)}`,
			e.count && formatNumber(e.count),
		),
		' ',
		code(e.error),
	];
}

const reportsFailures = (q) =>
	q.events?.includes('all') || FAILURE_EVENTS.every((event) => q.events?.includes(event));

// Lists the queues with failure events turned off. The list can be long, so it starts collapsed.
function disabledEventsPanel(queues) {
	const disabledQueues = queues.filter(
		(q) => isActionAvailable('alter_queue', q.queue) && !reportsFailures(q),
	);
	return (
		disabledQueues.length > 0 &&
		h(
			'details',
			{ class: 'panel', 'data-key': 'silent' },
			h(
				'summary',
				null,
				`Failure events are turned off in ${pluralize(disabledQueues.length, 'queue')}`,
			),
			table(
				'Queues without events',
				[
					{ head: 'Queue', main: true, cell: (q) => nameLabel(q.queue) },
					actionColumn((q) =>
						actionButton('Turn them on', {
							call: 'alter_queue',
							queue: q.queue,
							done: `${q.queue} now publishes failure events.`,
							values: {
								queue: q.queue,
								events: [...new Set([...(q.events ?? []), ...FAILURE_EVENTS])],
							},
						}),
					),
				],
				disabledQueues,
				(q) => q.queue,
			),
		)
	);
}

export default {
	title: 'Events',
	requiredAccess: 'reads',
	async load(query) {
		const chosen = parseQuery(query).queue ?? null;
		if (chosen !== queue) [queue, lastPosition, events, frozen] = [chosen, null, [], false];
		const from = lastPosition;
		const { rows } = await fetchRows('events', { start_after: lastPosition, queue });
		if (!frozen && chosen === queue && from === lastPosition) {
			lastPosition = rows.at(-1)?.position ?? lastPosition;
			events = [...rows.reverse(), ...events].slice(0, MAX_EVENTS);
		}
		return {};
	},
	draw: ({ at, queues }) => [
		pageHeader(
			at,
			'Events',
			events.length > 0 && `the last ${pluralize(events.length, 'event')}, newest first`,
			viewButton(
				[icon(frozen ? 'play' : 'pause', ''), frozen ? 'Unfreeze' : 'Freeze'],
				() => {
					frozen = !frozen;
				},
			),
		),
		restartNotice({ at, queues }, 'Events are kept in memory, so earlier ones are gone.', 3600),
		disabledEventsPanel(queues),
		h(
			'section',
			{ class: 'panel', 'data-key': 'events' },
			queueFilterForm('events', queues, queue),
			events.length === 0
				? emptyState(
						'ready',
						'No events yet.',
						'A queue publishes only the events listed in its ',
						code('events'),
						' setting.',
					)
				: table(
						'Events',
						[
							{ head: 'Time', cell: (e) => timeElement(e.at) },
							{ head: 'Event', cell: eventLabel },
							{ head: 'Job', cell: (e) => orDash(e.id && jobLink(e.id)) },
							{ head: 'Name', class: 'wide', cell: nameCell },
							{
								head: 'Queue',
								class: 'wide',
								cell: (e) =>
									e.queue && nameLabel(e.queue, queueUrl(e.queue), 'link'),
							},
							{
								head: 'Group',
								class: 'optional',
								cell: (e) => orDash(nameLabel(e.group_key)),
							},
							{ head: 'Detail', class: 'clip wide quiet', cell: eventDetail },
						],
						events,
						(e) => e.position,
					),
		),
	],
};
