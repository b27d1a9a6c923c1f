// The dead letters of all queues, by kind of error, so that the same trouble is one row.

import { call } from './api.js';
import { button } from './actions.js';
import { count, h, number, table, when } from './dom.js';
import { address, chooseQueue } from './queue.js';

const MANY = 1000; // the server counts no further

// The jobs can die again meanwhile. So no more of them run again than have died in the queue up to now.
function again(e, queues) {
	const all = e.jobs >= MANY;
	const jobs = all ? 'all jobs' : count(e.jobs, 'job');
	return button(`Run ${jobs} again`, {
		call: 'redrive_errors', values: { queue: e.queue, error_kind: e.error_kind }, queue: e.queue,
		total: all ? Math.max(MANY, queues.find(q => q.queue === e.queue)?.dead ?? 0) : e.jobs,
		ask: e.jobs > 100 ? `Run ${jobs} of ${e.queue} with this error again?` : null, keep: 'Leave them',
		done: n => `${count(n, 'job')} can run again.`,
	});
}

export default {
	title: 'Dead letters',
	load: query => call('errors', Object.fromEntries(new URLSearchParams(query))),
	draw: ({ at, rows, queues }, query) => [
		h('h1', null, 'Dead letters'),
		chooseQueue('dead', queues, new URLSearchParams(query).get('queue')),
		rows.length === 0
			? h('p', null, 'No dead letters.')
			: table('Dead letters', [
				{ head: 'jobs', class: 'n first', cell: e => e.jobs < MANY ? number(e.jobs) : `${number(MANY)}+` },
				{
					head: 'queue', class: 'name', cell: e =>
						h('a', { href: address(e.queue, 'dead', { error_kind: e.error_kind }) }, e.queue),
				},
				{ head: 'error', class: 'text wide', cell: e => e.error_kind },
				{ head: 'last', cell: e => when(e.last_died, at) },
				{ head: 'actions', class: 'do below', cell: e => again(e, queues) },
			], rows.filter(e => e.error_kind), e => JSON.stringify([e.queue, e.error_kind])),
		rows[0]?.more && h('p', { class: 'quiet' }, 'There are more kinds of errors. These are the most frequent ones.'),
	],
};
