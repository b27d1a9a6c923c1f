// What a word in the search box can mean.

import { call } from './api.js';
import { h, table } from './dom.js';
import { address, only } from './queue.js';

const kinds = { job: 'Job', queue: 'Queue', unique_key: 'Unique key', group: 'Group', worker: 'Worker' };

function link(found) {
	switch (found.kind) {
		case 'queue': return h('a', { href: address(found.queue) }, found.queue);
		case 'group': return h('a', { href: only('groups', { begins: found.key, queue: found.queue }) }, found.key);
		case 'worker': return h('a', { href: '#workers' }, found.key);
		default: return h('a', { href: `#job/${found.id}` }, found.key ?? found.id);
	}
}

export default {
	title: 'Search',
	once: true,
	load: word => call('search', { word }),
	draw: ({ rows }, word) => [
		h('h1', null, `Search: ${word}`),
		rows.length === 0
			? h('p', null, 'Nothing has this id, or a name or key that begins like this. ',
				'To search in payloads, or among finished jobs, open the queue.')
			: table('Found', [
				{ head: 'kind', cell: found => kinds[found.kind] ?? found.kind },
				{ head: 'name', class: 'name', cell: link },
				{ head: 'queue', cell: found => found.queue },
			], rows, found => JSON.stringify(found)),
	],
};
