// The Dead jobs screen. Jobs are grouped by queue and error kind, so each cause appears once.

import { parseQuery, queueFilterForm, queueUrl } from './urls.js';
import { fetchRows } from './api.js';
import { bulkButton } from './bulk.js';
import { h } from './dom.js';
import { CONFIRMATION_TEXT } from './fixes.js';
import { formatNumber, pluralize, relativeTime, sum } from './format.js';
import { jobSelection } from './jobs.js';
import {
	actionColumn,
	code,
	colored,
	emptyState,
	jobLink,
	meter,
	mobileOnly,
	nameLabel,
	pageHeader,
	table,
} from './components.js';

const COUNT_LIMIT = 1000; // the server caps counts at this value

function retryButton(e) {
	const all = e.jobs >= COUNT_LIMIT;
	const retryable = e.jobs - e.outdated;
	if (!all && retryable === 0) return null;
	const jobs = all ? 'all jobs' : pluralize(retryable, 'job');
	const selection = jobSelection(e.queue, 'dead', { error_kind: e.error_kind });
	return bulkButton('retry', selection, `Retry ${jobs}`);
}

function errorTable(errors, { at }) {
	const queue = (e) => nameLabel(e.queue, queueUrl(e.queue, 'dead'), 'link');
	return table(
		'Dead jobs',
		[
			{
				head: 'Jobs',
				class: 'num tight',
				cell: (e) =>
					colored(
						'dead',
						e.jobs < COUNT_LIMIT
							? formatNumber(e.jobs)
							: `${formatNumber(COUNT_LIMIT)}+`,
					),
			},
			{
				head: 'Share',
				hide: true,
				class: 'tight wide',
				cell: (e) => meter('dead', e.jobs / errors[0].jobs, 'short'),
			},
			{
				head: 'Latest error',
				class: 'clip wraps',
				main: true,
				cell: (e) => [
					h(
						'a',
						{
							href: queueUrl(e.queue, 'dead', { error_kind: e.error_kind }),
							title: e.error,
						},
						code(e.error === '' ? '(no error message)' : (e.error ?? e.error_kind)),
					),
					mobileOnly(queue(e), ', ', relativeTime(e.last_finished_at, at)),
				],
			},
			{ head: 'Queue', class: 'apart wide', cell: queue },
			{ head: 'Last job', class: 'optional', cell: (e) => jobLink(e.id) },
			{
				head: 'First failed',
				class: 'num optional',
				cell: (e) => relativeTime(e.first_finished_at, at),
			},
			{
				head: 'Last failed',
				class: 'num wide',
				cell: (e) => relativeTime(e.last_finished_at, at),
			},
			actionColumn(retryButton),
		],
		errors,
		(e) => JSON.stringify([e.queue, e.error_kind]),
	);
}

export default {
	title: 'Dead jobs',
	requiredAccess: 'reads',
	load: (query) => fetchRows('errors', parseQuery(query)),
	draw(data, query) {
		const { at, rows, queues, hidden } = data;
		const errors = rows.filter((e) => e.error_kind);
		const { queue } = parseQuery(query);
		const total = sum(queues, (q) => (!queue || q.queue === queue ? q.dead : 0));
		return [
			pageHeader(
				at,
				'Dead jobs',
				`${pluralize(total, 'job', !queue && queues[0]?.more)}, by error`,
			),
			h(
				'section',
				{ class: 'panel', 'data-key': 'errors' },
				queueFilterForm('dead', queues, queue),
				errors.length > 0
					? errorTable(errors, data)
					: emptyState(
							'completed',
							`No dead jobs${hidden.length > 0 ? ' in the other queues' : ''}.`,
							'Jobs appear here after their last attempt fails.',
						),
				errors.length > 0 &&
					h(
						'footer',
						null,
						'Errors that differ only in numbers and addresses are grouped, ' +
							'and the latest is shown. Retrying skips jobs that died over 30 days ' +
							'ago, and outdated ones (cancelled, expired or superseded). ',
						CONFIRMATION_TEXT.retry,
						rows[0].more && ' This list is partial: there may be more kinds of errors.',
					),
			),
		];
	},
};
