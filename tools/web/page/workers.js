// The workers that have jobs. Those that have not extended their leases for long come first.

import { call } from './api.js';
import { button } from './actions.js';
import { count, h, number, table, when } from './dom.js';
import { fixButtons } from './fixes.js';
import { address } from './queue.js';

// Marks the silent workers, and puts them first.
function bySilence(workers, problems) {
	const silent = new Set(problems.filter(p => p.kind === 'silent_worker').map(p => JSON.stringify([p.queue, p.key])));
	return workers.map(w => ({ ...w, silent: silent.has(JSON.stringify([w.queue, w.worker])) }))
		.sort((a, b) => b.silent - a.silent);
}

export default {
	title: 'Workers',
	load: () => call('workers'),
	draw: ({ at, rows, problems }) => [
		h('h1', null, 'Workers ', h('small', null, 'that have jobs now')),
		rows.length === 0
			? h('p', null, 'No worker has a job now.')
			: table('Workers', [
				{ head: 'worker', class: 'name', cell: w => w.worker ?? 'without a name' },
				{ head: 'queue', cell: w => h('a', { href: address(w.queue, 'active') }, w.queue) },
				{ head: 'jobs', class: 'n', cell: w => number(w.jobs) },
				{ head: 'began', class: 'headed', cell: w => when(w.oldest_started, at) },
				{ head: 'lease ends', class: 'headed', cell: w => [when(w.lease_until, at), w.expired > 0 && h('em', null, ' expired')] },
				{ head: 'last heartbeat', class: 'headed', cell: w => h(w.silent ? 'em' : 'span', null, when(w.last_heartbeat, at) ?? 'not known') },
				{
					head: 'actions', class: 'do below', cell: w => [w.worker && button('Drain', {
						call: 'drain_worker', values: { worker: w.worker }, keep: 'Leave it',
						ask: `Give ${w.worker} no more jobs, of any queue? It finishes those that it has. After a restart, it gets `
							+ 'jobs again.',
						done: groups => `${w.worker} gets no more jobs.`
							+ (groups > 0 ? ` It gives up ${count(groups, 'group')} step by step.` : ''),
					}), fixButtons({
						fix_function: 'end_leases', queue: w.queue, key: w.worker, jobs: w.jobs,
						fix_arguments: { worker: w.worker, queue: w.queue },
					})],
				},
			], bySilence(rows, problems), w => `${w.worker} ${w.queue}`),
	],
};
