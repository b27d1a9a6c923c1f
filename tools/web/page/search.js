// What a word in the search box can mean, and the jobs that have it as name or in their payload.

import { viewButton, withheld } from './actions.js';
import { only, queueAddress } from './addresses.js';
import { call, who } from './api.js';
import { bulkButtons, matchingJobs } from './bulk.js';
import { h } from './dom.js';
import { count, listed, number } from './format.js';
import { jobTable } from './jobs.js';
import { empty, jobName, name, panel, table, title } from './parts.js';
import { describePayloadFilter, payloadFilter, syntaxHelp } from './query.js';

const KINDS = {
	job: 'Job',
	queue: 'Queue',
	unique_key: 'Unique key',
	group: 'Group',
	worker: 'Worker',
	schedule: 'Schedule',
	name: 'Job name',
};

const MAX_PER_KIND = 10; // names or keys that the search statement returns

// One round of the search ends after so many jobs or milliseconds.
const ROUND_JOBS = 50;
const ROUND_TIME = 3000;
let resumed = null; // the search that the next load() continues

function link(found) {
	switch (found.kind) {
		case 'queue':
			return name(found.queue, queueAddress(found.queue), 'link');
		case 'group':
			return name(
				found.key,
				only('groups', { begins: found.key, queue: found.queue }),
				'link',
			);
		case 'worker':
			return name(found.key, '#workers', 'link');
		case 'schedule':
			return jobName(found.key, `#schedules/${encodeURIComponent(found.key)}`, 'link');
		case 'name':
			return jobName(
				found.key,
				queueAddress(found.queue, 'all', { name: found.key }),
				'link',
			);
		default:
			return name(found.key ?? found.id, `#job/${found.id}`, 'link');
	}
}

// A search has the list_jobs arguments that it began with, those of the calls that are left, the
// jobs that it has found, and the queues for which a call has failed.
async function beginSearch(word) {
	const queues = (await call('queues')).rows.filter(q => q.reads);
	const filters = [who.payloads && payloadFilter(word), { name: word }].filter(Boolean);
	const all = filters.flatMap(filter =>
		queues.map(({ queue }) => ({ queue, state: 'all', ...filter })),
	);
	return { all, left: [...all], jobs: new Map(), failed: new Map() };
}

// The queues take turns, so that a large one does not hide the jobs of the others.
async function searchRound(search) {
	const [end, enough] = [Date.now() + ROUND_TIME, search.jobs.size + ROUND_JOBS];
	while (search.left.length > 0 && search.jobs.size < enough && Date.now() < end) {
		const values = search.left.shift();
		try {
			const { rows } = await call('list_jobs', values);
			const start_after = rows.at(-1)?.next;
			for (const job of rows.filter(row => row.id)) search.jobs.set(job.id, job);
			if (start_after) search.left.push({ ...values, start_after });
		} catch (error) {
			if (!error.status || error.status === 401) throw error;
			search.failed.set(values.queue, error.message);
		}
	}
	return { ...search, busy: false };
}

// The number of results, which is a lower bound if there is more to search, or if a list of names
// or keys was cut off.
function resultCount(rows, { left, jobs, failed }) {
	const cut = rows.some(({ kind }) => rows.filter(r => r.kind === kind).length >= MAX_PER_KIND);
	const found = rows.length + jobs.size;
	const partial = cut || left.length + failed.size > 0;
	return partial ? `${number(found)}+ results` : count(found, 'result');
}

function jobPanel(search, at, word) {
	const { all, left, jobs, failed } = search;
	const about = `${who.payloads ? `whose ${describePayloadFilter(word)}, or ` : ''}named “${word}”`;
	const selection = {
		queues: all.map(values => values.queue),
		description: `jobs in any queue ${about}`,
		pages: () => matchingJobs(all),
	};
	const queues = listed([...new Set(left.map(values => values.queue))]);
	const further = refresh => {
		resumed = search;
		search.busy = true;
		refresh();
	};
	return panel(
		{
			heading: 'Jobs',
			about,
			aside: jobs.size > 0 && h('div', { class: 'actions push' }, bulkButtons(selection)),
		},
		jobs.size > 0
			? jobTable([...jobs.values()], 'all', at)
			: empty(
					'search',
					left.length + failed.size > 0
						? 'No matches in the jobs searched so far.'
						: 'No matching jobs.',
					'Finished jobs are searchable until their retention period ends.',
				),
		[...failed].map(([queue, why]) => h('footer', null, `Could not search ${queue}: ${why}`)),
		left.length > 0 &&
			h(
				'footer',
				null,
				h('p', null, `There are more jobs to search in ${queues}.`),
				search.busy ? ' Searching…' : viewButton('Continue searching', further, 'push'),
			),
	);
}

export default {
	title: 'Search',
	once: true,
	async load(word) {
		const earlier = resumed;
		resumed = null;
		const { rows } = await call('search', { word });
		const search = earlier ? structuredClone(earlier) : await beginSearch(word);
		return { rows, search: await searchRound(search) };
	},
	draw: ({ at, rows, search, queues }, word) => [
		title(null, `Search: ${word}`, resultCount(rows, search)),
		who.payloads && syntaxHelp(),
		withheld(
			'jobs and groups',
			queues.filter(q => !q.reads),
		),
		rows.length > 0 &&
			panel(
				{ heading: 'Names and keys' },
				table(
					'Search results',
					[
						{ head: 'Name', main: true, cell: link },
						{ head: 'Kind', cell: found => KINDS[found.kind] ?? found.kind },
						{ head: 'Queue', cell: found => name(found.queue) },
					],
					rows,
					found => JSON.stringify(found),
				),
			),
		jobPanel(search, at, word),
	],
};
