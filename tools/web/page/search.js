// The Search screen. Finds queues, keys and other names, and jobs by name, key or payload.

import { noAccessPanel, viewButton } from './actions.js';
import { queueUrl, screenUrl } from './urls.js';
import { fetchRows, session } from './api.js';
import { bulkButtons, matchingJobs } from './bulk.js';
import { h } from './dom.js';
import { formatList, formatNumber, pluralize } from './format.js';
import { jobTable } from './jobs.js';
import { emptyState, jobName, nameLabel, pageHeader, panel, table } from './components.js';
import { describePayloadFilter, payloadFilter, syntaxHelp } from './query.js';

const KIND_LABELS = {
	job: 'Job',
	queue: 'Queue',
	unique_key: 'Unique key',
	dead_key: 'Unique key of a dead job',
	reserved_key: 'Reserved unique key',
	group: 'Group',
	worker: 'Worker',
	schedule: 'Schedule',
	name: 'Job name',
};

const MAX_PER_KIND = 10; // the "search" statement returns at most this many results per kind

// A search round stops when it reaches either of these limits.
const ROUND_JOB_LIMIT = 50;
const ROUND_TIME_LIMIT_MS = 3000;
let searchToResume = null; // the search that the next load() continues

function resultLink(found) {
	switch (found.kind) {
		case 'queue':
			return nameLabel(found.queue, queueUrl(found.queue), 'link');
		case 'group':
			return nameLabel(
				found.key,
				screenUrl('groups', { begins: found.key, queue: found.queue }),
				'link',
			);
		case 'worker':
			return nameLabel(found.key, '#workers', 'link');
		case 'schedule':
			return jobName(found.key, `#schedules/${encodeURIComponent(found.key)}`, 'link');
		case 'name':
			return jobName(found.key, queueUrl(found.queue, 'all', { name: found.key }), 'link');
		default:
			return nameLabel(found.unique_key ?? found.id, `#job/${found.id}`, 'link');
	}
}

// Returns the initial search state. `all` holds the arguments for each list_jobs scan, and `left`
// holds the calls still to be made. Matches are collected in `jobs`, and each queue's error message
// in `failed`.
async function beginSearch(word) {
	const queues = (await fetchRows('queues')).rows.filter((q) => q.reads);
	const filters = [session.payloads && payloadFilter(word), { name_or_key: word }].filter(
		Boolean,
	);
	const all = filters.flatMap((filter) =>
		queues.map(({ queue }) => ({ queue, state: 'all', ...filter })),
	);
	return { all, left: [...all], jobs: new Map(), failed: new Map() };
}

// Searches the queues round-robin, so that a large queue can't crowd out results from the others.
async function searchRound(search) {
	const [end, enough] = [Date.now() + ROUND_TIME_LIMIT_MS, search.jobs.size + ROUND_JOB_LIMIT];
	while (search.left.length > 0 && search.jobs.size < enough && Date.now() < end) {
		const values = search.left.shift();
		try {
			const { rows } = await fetchRows('list_jobs', values);
			const start_after = rows.at(-1)?.next;
			for (const job of rows.filter((row) => row.id)) search.jobs.set(job.id, job);
			if (start_after) search.left.push({ ...values, start_after });
		} catch (error) {
			if (!error.status || error.status === 401) throw error;
			search.failed.set(values.queue, error.message);
		}
	}
	return { ...search, busy: false };
}

// Formats the result count. It is a lower bound if the search is incomplete, or if a list of names
// or keys was truncated.
function resultCount(rows, { left, jobs, failed }) {
	const truncated = rows.some(
		({ kind }) => rows.filter((r) => r.kind === kind).length >= MAX_PER_KIND,
	);
	const found = rows.length + jobs.size;
	const partial = truncated || left.length + failed.size > 0;
	return partial ? `${formatNumber(found)}+ results` : pluralize(found, 'result');
}

function jobPanel(search, at, word) {
	const { all, left, jobs, failed } = search;
	const byPayload = session.payloads ? `whose ${describePayloadFilter(word)}, or ` : '';
	const about = `${byPayload}whose name or unique key is “${word}”`;
	const selection = {
		queues: all.map((values) => values.queue),
		description: `jobs in any queue ${about}`,
		pages: () => matchingJobs(all),
	};
	const queues = formatList([...new Set(left.map((values) => values.queue))]);
	const continueSearch = (refresh) => {
		searchToResume = search;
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
			: emptyState(
					'search',
					left.length + failed.size > 0
						? 'No matches in the jobs searched so far.'
						: 'No matching jobs.',
					'Finished jobs are searchable until their retention period ends. ' +
						'To find one by its unique key, enter the whole key.',
				),
		[...failed].map(([queue, why]) => h('footer', null, `Could not search ${queue}: ${why}`)),
		left.length > 0 &&
			h(
				'footer',
				null,
				h('p', null, `There are more jobs to search in ${queues}.`),
				search.busy
					? ' Searching…'
					: viewButton('Continue searching', continueSearch, 'push'),
			),
	);
}

export default {
	title: 'Search',
	once: true,
	async load(word = '') {
		const earlier = searchToResume;
		searchToResume = null;
		const found = (await fetchRows('search', { word })).rows;
		if (/^#\d+$/.test(word)) {
			const { rows } = await fetchRows('search', { word: word.slice(1) });
			found.unshift(...rows.filter((row) => row.kind === 'job'));
		}
		// An unfinished or dead job can also have reserved its key.
		const rows = found.filter(
			(row) => row.kind !== 'reserved_key' || found.find(({ id }) => id === row.id) === row,
		);
		const search = earlier ? structuredClone(earlier) : await beginSearch(word);
		return { rows, search: await searchRound(search) };
	},
	draw: ({ at, rows, search, queues }, word = '') => [
		pageHeader(at, `Search: ${word}`, resultCount(rows, search)),
		session.payloads && syntaxHelp(),
		noAccessPanel(
			'jobs and groups',
			queues.filter((q) => !q.reads),
		),
		rows.length > 0 &&
			panel(
				{ heading: 'Names and keys' },
				table(
					'Search results',
					[
						{ head: 'Name', main: true, cell: resultLink },
						{ head: 'Kind', cell: (found) => KIND_LABELS[found.kind] ?? found.kind },
						{ head: 'Queue', cell: (found) => nameLabel(found.queue) },
					],
					rows,
					(found) => JSON.stringify(found),
				),
			),
		jobPanel(search, at, word),
	],
};
