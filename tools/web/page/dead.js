// The dead jobs of all queues, by kind of error, so that the same trouble is one row.

import { button } from './actions.js';
import { chooseQueue, queueAddress, valuesOf } from './addresses.js';
import { call } from './api.js';
import { h } from './dom.js';
import { retried } from './fixes.js';
import { count, number, sum, when } from './format.js';
import {
	actionColumn,
	code,
	empty,
	jobLink,
	meter,
	name,
	onPhone,
	table,
	title,
	toned,
} from './parts.js';

const MANY = 1000; // the server counts no further

// The jobs can die again meanwhile. So no more of them are retried than have died in the queue so
// far.
function retryButton(e, queues) {
	const all = e.jobs >= MANY;
	const current = e.jobs - e.outdated;
	if (!all && current === 0) return null;
	const jobs = all ? 'all jobs' : count(current, 'job');
	return button(`Retry ${jobs}`, {
		call: 'redrive',
		values: { queue: e.queue, error_kind: e.error_kind },
		queue: e.queue,
		done: retried,
		total: all ? Math.max(MANY, queues.find(q => q.queue === e.queue)?.dead ?? 0) : current,
		ask: all || current > 100 ? `Retry ${jobs} in ${e.queue} with this error?` : null,
		about: e.error_kind,
	});
}

function errorTable(errors, { at, queues }) {
	const queue = e => name(e.queue, queueAddress(e.queue, 'dead'), 'link');
	return table(
		'Dead jobs',
		[
			{
				head: 'Jobs',
				class: 'num tight',
				cell: e => toned('dead', e.jobs < MANY ? number(e.jobs) : `${number(MANY)}+`),
			},
			{
				head: 'Share',
				hide: true,
				class: 'tight wide',
				cell: e => meter('dead', e.jobs / errors[0].jobs, 'short'),
			},
			{
				head: 'Latest error',
				class: 'clip wraps',
				main: true,
				cell: e => [
					h(
						'a',
						{
							href: queueAddress(e.queue, 'dead', { error_kind: e.error_kind }),
							title: e.error,
						},
						code(e.error ?? e.error_kind),
					),
					onPhone(queue(e), ', ', when(e.last_finished_at, at)),
				],
			},
			{ head: 'Queue', class: 'apart wide', cell: queue },
			{ head: 'Last job', class: 'optional', cell: e => jobLink(e.id) },
			{ head: 'First failed', class: 'num optional', cell: e => when(e.first_finished_at, at) },
			{ head: 'Last failed', class: 'num wide', cell: e => when(e.last_finished_at, at) },
			actionColumn(e => retryButton(e, queues)),
		],
		errors,
		e => JSON.stringify([e.queue, e.error_kind]),
	);
}

export default {
	title: 'Dead jobs',
	right: 'reads',
	load: query => call('errors', valuesOf(query)),
	draw(data, query) {
		const { at, rows, queues, hidden } = data;
		const errors = rows.filter(e => e.error_kind);
		const { queue } = valuesOf(query);
		const total = sum(queues, q => (!queue || q.queue === queue ? q.dead : 0));
		return [
			title(at, 'Dead jobs', `${count(total, 'job', !queue && queues[0]?.more)}, by error`),
			h(
				'section',
				{ class: 'panel', 'data-key': 'errors' },
				chooseQueue('dead', queues, queue),
				errors.length > 0
					? errorTable(errors, data)
					: empty(
							'completed',
							`No dead jobs${hidden.length > 0 ? ' in the other queues' : ''}.`,
							'Jobs appear here after their last attempt fails.',
						),
				errors.length > 0 &&
					h(
						'footer',
						null,
						'Errors that differ only in numbers and addresses are grouped, ' +
							'and the latest is shown. Outdated jobs are not retried.',
						rows[0].more && ' This list is partial: there may be more kinds of errors.',
					),
			),
		];
	},
};
