// @ts-check
// The screen that lists a job's children or batch members, which may be in several queues.

import { fetchRows } from './api.js';
import { bulkButtons, matchingJobs } from './bulk.js';
import { breadcrumb, emptyState, pageHeader, panel } from './components.js';
import { h } from './dom.js';
import { capitalize, pluralize } from './format.js';
import { jobTable, pageLinks } from './jobs.js';
import { membersUrl } from './urls.js';

/**
 * A row of the "members" statement. The last row may hold only the cursor for the next page.
 * @typedef {{ id: string | null, queue: string | null, next: string | null }} Member
 */

export default {
	title: 'Child jobs',
	menu: 'overview',
	/**
	 * @param {string} job_id
	 * @param {string} state a job state, "unfinished", "deleted" or "all"
	 * @param {string} [start_after]
	 */
	load: (job_id, state = 'all', start_after) =>
		fetchRows('members', { job_id, state, start_after }),
	/**
	 * @param {{ at: string, rows: Member[] }} data
	 * @param {string} job_id
	 * @param {string} state
	 * @param {string} [start_after]
	 */
	draw({ at, rows }, job_id, state = 'all', start_after) {
		const jobs = rows.filter((row) => row.id);
		const next = rows.at(-1)?.next;
		const noun = state === 'all' ? 'child job' : `${state} child job`;
		const buttons = bulkButtons({
			queues: jobs.map((job) => job.queue),
			state,
			description: `${noun}s of job ${job_id}`,
			pages: () => matchingJobs([{ job_id, state }], 'members'),
		});
		return [
			pageHeader(at, [breadcrumb(`Job ${job_id}`, `#job/${job_id}`), 'Child jobs'], null),
			panel(
				{
					heading: capitalize(state),
					about:
						pluralize(jobs.length, noun) + (next || start_after ? ' on this page' : ''),
					aside: h('div', { class: 'actions push' }, buttons),
				},
				jobs.length > 0
					? jobTable(jobs, 'all', at, null)
					: emptyState(
							'ready',
							next ? 'No matches in the jobs searched so far.' : `No ${noun}s.`,
						),
				(next || start_after) &&
					h(
						'footer',
						null,
						pageLinks(start_after, next, membersUrl.bind(null, job_id, state)),
					),
			),
		];
	},
};
