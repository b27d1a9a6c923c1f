// A queue's paginated job list, with a tab for each state and actions for the selected jobs.

import { actionButton } from './actions.js';
import { queueUrl, screenUrl } from './urls.js';
import { fetchRows, isActionAvailable, runsCommands, session } from './api.js';
import { bulkButtons, matchingJobs } from './bulk.js';
import { nameCell } from './commands.js';
import { h } from './dom.js';
import { cancelledMessage, CONFIRMATION_TEXT, promotedMessage, retriedMessage } from './fixes.js';
import {
	capitalize,
	epochSeconds,
	formatDuration,
	formatNumber,
	pluralize,
	relativeTime,
	timeElement,
} from './format.js';
import { noHistoryNotice } from './name-stats.js';
import {
	code,
	colored,
	emptyState,
	faint,
	field,
	jobLink,
	mobileOnly,
	nameLabel,
	orDash,
	reasonRow,
	stateIcon,
	stateLabel,
	table,
} from './components.js';
import { describePayloadFilter, payloadFilter, syntaxHelp } from './query.js';

export const WAITING = ['ready', 'delayed', 'pending', 'suspended'];
export const FINISHED = ['completed', 'cancelled', 'expired'];
// The states in which a job can be started early. A suspended job would just suspend again.
export const STARTABLE = ['delayed', 'pending'];
// The states in which a job is waiting for other jobs or for a signal.
const BLOCKED_STATES = ['pending', 'suspended'];
// The "waits" statement stops counting a job's dependencies once it exceeds this limit.
const COUNT_LIMIT = 100;
// The most jobs to purge at once. The statement would be rolled back if it took five seconds.
const MAX_PURGED = 250000;
// Maps the ID of each selected job to its time of death when it was selected, or to null.
const selectedIds = new Map();

const diedAt = (job) => (job.state === 'dead' ? job.finished_at : null);

// The [heading, cell renderer] for the time column on each state's tab.
const TIME_COLUMNS = {
	all: ['Enqueued', (job, at) => relativeTime(job.enqueued_at, at)],
	ready: ['Enqueued', (job, at) => relativeTime(job.enqueued_at, at)],
	delayed: ['Starts', (job, at) => relativeTime(job.run_at, at)],
	pending: ['Enqueued', (job, at) => relativeTime(job.enqueued_at, at)],
	suspended: ['Times out', (job, at) => orDash(relativeTime(job.run_at, at))],
	active: ['Started', (job, at) => relativeTime(job.started_at, at)],
	completed: ['Completed', (job) => timeElement(job.finished_at)],
	cancelled: ['Cancelled', (job) => timeElement(job.finished_at)],
	expired: ['Expired', (job) => timeElement(job.finished_at)],
	dead: ['Failed', (job) => timeElement(job.finished_at)],
};

// The filters in the URL that the list_jobs statement takes unchanged.
const PLAIN_FILTERS = [
	'name',
	'unnamed',
	'group_key',
	'error_kind',
	'problem',
	'except_errors',
	'in_line',
];

const PROBLEM_FILTERS = new Map([
	['no_handler', 'that are waiting for a worker with the right handler'],
	['no_transaction', 'for which a worker could not begin a transaction'],
	['retrying_jobs', 'that have failed and are being retried'],
	['dead_jobs', 'that the Overview reports as “failed permanently”'],
]);

// Converts the filters in the URL to arguments for the list_jobs statement.
const buildFilter = (queue, state, { has, ...values }) => ({
	queue,
	state,
	...Object.fromEntries(PLAIN_FILTERS.map((key) => [key, values[key]])),
	...payloadFilter(has),
});

// Describes the filters that only links can set, because the form has no fields for them.
const describeLinkFilters = ({ unnamed, problem, except_errors, in_line }) =>
	[
		unnamed && 'without a name',
		in_line && 'that are running or waiting their turn in the group',
		problem && (PROBLEM_FILTERS.get(problem) ?? `with the problem “${problem}”`),
		except_errors && 'apart from those with the most common errors',
	].filter(Boolean);

// Describes the jobs on all pages of a queue's list, for bulkButton().
export function jobSelection(queue, state, values) {
	const conditions = [
		`${state} jobs in ${queue}`,
		values.name && `named ${values.name}`,
		values.group_key && `in group ${values.group_key}`,
		values.error_kind && `with an error like “${values.error_kind}”`,
		values.has && `whose ${describePayloadFilter(values.has)}`,
		...describeLinkFilters(values),
	];
	return {
		queues: [queue],
		state,
		description: conditions.filter(Boolean).join(', '),
		stateOnly: !hasFilters(values),
		pages: () => matchingJobs([buildFilter(queue, state, values)]),
	};
}

// Loads a page of jobs. For pending and suspended jobs, also loads what they are waiting for.
export async function loadJobs(queue, state, values) {
	const { start_after } = values;
	const { rows } = await fetchRows('list_jobs', {
		...buildFilter(queue, state, values),
		start_after,
	});
	if (!BLOCKED_STATES.includes(state)) return rows;
	const waits = await fetchRows('waits', { job_ids: rows.map((job) => job.id).filter(Boolean) });
	return rows.map((job) => ({ ...job, waits: waits.rows.find((w) => w.id === job.id) }));
}

function describeWait({ signals, jobs, dead, first_job, open }) {
	const others = jobs < COUNT_LIMIT ? pluralize(jobs, 'job') : `${COUNT_LIMIT}+ jobs`;
	const parts = [
		signals && ['signal ', nameLabel(signals.join(' or '), null, 'mono')],
		jobs > 0 && [
			jobs === 1 ? ['job ', jobLink(first_job)] : others,
			dead && [' ', colored('dead', jobs === 1 ? '(dead)' : '(some dead)')],
		],
		open && 'its batch to close',
	].filter(Boolean);
	return orDash(parts.length > 0 && parts.map((part, i) => [i > 0 && ' and ', part]));
}

function checkbox(label, jobs) {
	return h('input', {
		type: 'checkbox',
		'aria-label': label,
		checked: jobs.every((job) => selectedIds.has(job.id)),
		onAction: (box) => {
			for (const job of jobs) {
				if (box.checked) selectedIds.set(job.id, diedAt(job));
				else selectedIds.delete(job.id);
			}
		},
	});
}

// Returns the buttons for the selected jobs. Each button acts only on jobs in an eligible state.
function selectedButtons(queue, found) {
	const makeButton = (method, states, verb, done, more) => {
		const jobs = found
			.filter((job) => selectedIds.has(job.id) && states.includes(job.state))
			.filter((job) => method !== 'redrive' || !job.outdated);
		const job_ids = jobs.map((job) => job.id);
		const delayed = jobs
			.filter((job) => method === 'run_now' && job.state === 'delayed')
			.map((job) => [job.id, [job.round, job.run_at]]);
		const suffix = method === 'run_now' ? ' now' : '';
		const label = `${verb} ${pluralize(job_ids.length, 'job')}${suffix}`;
		return (
			job_ids.length > 0 &&
			actionButton(label, {
				call: method,
				values: {
					queue,
					job_ids,
					states: [...new Set(jobs.map((job) => job.state))],
					delayed: Object.fromEntries(delayed),
				},
				queue,
				prompt: more.about && `${label}?`,
				...more,
				done: (result) => {
					selectedIds.clear();
					return done(result);
				},
			})
		);
	};
	const danger = { style: 'danger', cancelLabel: 'Keep them' };
	const deleted = (n) => `Deleted ${pluralize(n, 'job')}.`;
	return h(
		'div',
		{ class: 'actions push' },
		h('b', null, `${formatNumber(selectedIds.size)} selected`),
		makeButton('redrive', ['dead'], 'Retry', retriedMessage, {
			style: 'primary',
			icon: 'retry',
		}),
		makeButton('run_now', STARTABLE, 'Run', promotedMessage, {
			icon: 'play',
			about: CONFIRMATION_TEXT.run_now,
		}),
		makeButton('cancel', [...WAITING, 'active'], 'Cancel', cancelledMessage, {
			...danger,
			icon: 'cancelled',
			about: CONFIRMATION_TEXT.cancel,
		}),
		makeButton('delete_jobs', [...WAITING, ...FINISHED, 'dead'], 'Delete', deleted, {
			...danger,
			icon: 'trash',
			about: CONFIRMATION_TEXT.delete,
		}),
	);
}

// Returns a button that deletes the queue's jobs in `state` with one statement. That is far faster
// than "Delete all", which has to collect their IDs first.
function purgeButton(q, state) {
	if (![...WAITING, 'dead'].includes(state)) return null;
	const max_jobs = q[state] > MAX_PURGED ? MAX_PURGED : null;
	const which = max_jobs ? `${formatNumber(max_jobs)} of the jobs that are` : 'every job that is';
	return actionButton('Purge', {
		call: 'purge_queue',
		values: { queue: q.queue, states: [state], max_jobs },
		queue: q.queue,
		style: 'danger',
		icon: 'trash',
		prompt: `Purge the ${state} jobs in ${q.queue}?`,
		about:
			`This deletes ${which} ${state} when you confirm, including any that arrived after ` +
			`this page was drawn. The page counted ${formatNumber(q[state])}. ` +
			CONFIRMATION_TEXT.delete,
		cancelLabel: 'Keep them',
		done: (n) =>
			`Deleted ${pluralize(n, 'job')}.` +
			(n === max_jobs ? ' Purge again for the rest.' : ''),
	});
}

// Returns the bulk action buttons, which apply to matching jobs on all pages.
const matchingButtons = (q, state, values) =>
	h(
		'div',
		{ class: 'actions push', 'data-key': 'matching' },
		bulkButtons(jobSelection(q.queue, state, values)),
		!hasFilters(values) && purgeButton(q, state),
	);

function linkFilterNotice(queue, state, values) {
	const conditions = describeLinkFilters(values);
	return (
		conditions.length > 0 &&
		reasonRow(
			'notice',
			`Showing only jobs ${conditions.join(', ')}.`,
			h('a', { class: 'link', href: queueUrl(queue, state) }, 'Clear filters'),
		)
	);
}

function filterForm(queue, state, values) {
	const input = (label, key, more) => field(label, { name: key, value: values[key], ...more });
	return h(
		'form',
		{
			'data-own': location.hash,
			onSubmit: (form) => {
				const typed = Object.fromEntries(new FormData(form));
				const unnamed = !typed.name && values.unnamed;
				location.hash = queueUrl(queue, state, {
					...values,
					...typed,
					unnamed,
					start_after: '',
				});
			},
		},
		input('Name', 'name'),
		input('Group', 'group_key'),
		session.payloads &&
			input(`${runsCommands(queue) ? 'SQL or payload' : 'Payload'} contains`, 'has'),
		values.error_kind && input('Error', 'error_kind'),
		h('button', { class: 'button' }, 'Find'),
	);
}

// Renders a table of jobs. If `queue` is omitted, the table has a Queue column and no checkboxes.
export function jobTable(jobs, state, at, queue) {
	const some = (key) => jobs.some((job) => job[key]);
	const [head, time] = TIME_COLUMNS[state];
	const isBlocked = BLOCKED_STATES.includes(state);
	const suspended = state === 'suspended';
	const excerpt = (text) => text && mobileOnly(h('div', { class: 'excerpt' }, code(text)));
	const since = (job) => job.waits.since && relativeTime(job.waits.since, at);
	return table(
		`${capitalize(state)} jobs`,
		[
			queue &&
				isActionAvailable('cancel', queue) && {
					head: checkbox('Select all on this page', jobs),
					class: 'tight',
					cell: (job) => checkbox(`Select job ${job.id}`, [job]),
				},
			{
				head: 'Job',
				main: true,
				cell: (job) => [jobLink(job.id), job.outdated && [' ', faint('outdated')]],
			},
			{
				head: 'Name',
				cell: (job) => [
					nameCell(job),
					excerpt(job.sql ?? (job.payload !== '{}' && job.payload)),
					job.state === 'dead' && excerpt(job.error),
					isBlocked && mobileOnly(describeWait(job.waits)),
				],
			},
			!queue && {
				head: 'Queue',
				class: 'wide',
				cell: (job) => nameLabel(job.queue, queueUrl(job.queue), 'link'),
			},
			state === 'all' && { head: 'State', cell: (job) => stateLabel(job.state) },
			isBlocked && {
				head: 'Waiting for',
				class: 'wide',
				cell: (job) => describeWait(job.waits),
			},
			suspended && { head: 'Since', class: 'num', cell: (job) => orDash(since(job)) },
			some('group_key') && {
				head: 'Group',
				class: 'wide',
				cell: (job) => orDash(nameLabel(job.group_key)),
			},
			{
				head: 'Attempts',
				class: 'num wide',
				cell: (job) => orDash(job.max_attempts && `${job.attempt} of ${job.max_attempts}`),
			},
			state === 'active' && {
				head: 'Worker',
				class: 'apart wide',
				cell: (job) => orDash(nameLabel(job.worker)),
			},
			state === 'completed' && {
				head: 'Run time',
				class: 'num wide',
				cell: (job) =>
					job.started_at &&
					formatDuration(epochSeconds(job.finished_at) - epochSeconds(job.started_at)),
			},
			some('error') && {
				head: 'Last error',
				class: 'apart clip wide',
				cell: (job) => code(job.error),
			},
			some('sql') && {
				head: 'Command',
				class: 'apart clip wide',
				cell: (job) => code(job.sql),
			},
			session.payloads &&
				!jobs.every((job) => job.sql) && {
					head: 'Payload',
					class: 'apart clip optional',
					cell: (job) => job.payload && faint(code(job.payload)),
				},
			{
				head,
				class: suspended || state === 'all' ? 'num wide' : 'num',
				cell: (job) => time(job, at),
			},
		],
		jobs,
		(job) => job.id,
	);
}

// Returns the links to the first and next pages. `pageUrl` returns the URL for a cursor.
export function pageLinks(start_after, next, pageUrl) {
	const link = (label, cursor) => h('a', { class: 'button', href: pageUrl(cursor) }, label);
	return h(
		'div',
		{ class: 'actions push' },
		start_after && link('First', ''),
		next && link('Next', next),
	);
}

const hasFilters = (values) => Object.keys(values).some((key) => key !== 'start_after');

function footer(q, state, values, { at, jobs }) {
	const found = jobs.filter((job) => job.id).length;
	const last = jobs.at(-1);
	const kept = state === 'dead' ? q.keep_dead : FINISHED.includes(state) && q.keep_completed;
	const order = state === 'dead' ? 'newest first' : 'highest ID first';
	return (
		(last || values.start_after) &&
		h(
			'footer',
			null,
			h(
				'p',
				null,
				q[state] > found && !hasFilters(values)
					? `${formatNumber(found)} of ${pluralize(q[state], `${state} job`)}`
					: pluralize(found, state === 'all' ? 'job' : `${state} job`) +
							(last?.next || values.start_after ? ' on this page' : ''),
				kept || state === 'dead' ? `, ${order}. ` : '. ',
				kept ? `They are kept for ${formatDuration(kept)}. ` : '',
				last?.next &&
					!last.id &&
					last.enqueued_at && [
						'The last job searched was enqueued ',
						relativeTime(last.enqueued_at, at),
						'. ',
					],
				state === 'dead' &&
					h('a', { href: screenUrl('dead', { queue: q.queue }) }, 'Group by error'),
			),
			pageLinks(values.start_after, last?.next, (start_after) =>
				queueUrl(q.queue, state, { ...values, start_after }),
			),
		)
	);
}

// Renders the job list for queue `q`. `values` holds the filters and the page cursor.
export function jobList(q, state, values, data) {
	const found = data.jobs.filter((job) => job.id);
	// Deselect the jobs that have left the page, even if they have since died and come back.
	for (const [id, died] of selectedIds) {
		if (!found.some((job) => job.id === id && (diedAt(job) ?? died) === died))
			selectedIds.delete(id);
	}
	// Preserve the filters when switching tabs, except for those that are specific to one state.
	const kept = { ...values, start_after: '', error_kind: '', except_errors: '', in_line: '' };
	if (kept.problem === 'dead_jobs') kept.problem = '';
	const filtered = hasFilters(values);
	// The queue's counts ignore the filters, so they would not match the lists behind the tabs.
	const showsCounts = !Object.values(kept).some(Boolean);
	const emptyText =
		data.jobs.length > 0
			? 'No matches in the jobs searched so far.'
			: `No ${values.start_after ? 'more ' : ''}${state === 'all' ? '' : `${state} `}jobs` +
				`${filtered ? ' match' : ''}.`;
	const allStatesLink =
		filtered &&
		state !== 'all' &&
		h('a', { class: 'link', href: queueUrl(q.queue, 'all', kept) }, 'Search all states');
	return h(
		'section',
		{ class: 'panel', 'data-key': 'jobs' },
		h(
			'nav',
			{ class: 'tabs', 'aria-label': 'Jobs by state' },
			Object.keys(TIME_COLUMNS).map((key) =>
				h(
					'a',
					{
						href: queueUrl(q.queue, key, kept),
						'aria-current': key === state ? 'true' : null,
					},
					key !== 'all' && stateIcon(key),
					capitalize(key),
					' ',
					showsCounts && key in q && h('span', { class: 'count' }, formatNumber(q[key])),
				),
			),
		),
		h(
			'div',
			{ class: 'toolbar' },
			filterForm(q.queue, state, values),
			selectedIds.size > 0
				? selectedButtons(q.queue, found)
				: data.jobs.length > 0 &&
						(filtered || state !== 'all') &&
						matchingButtons(q, state, values),
			session.payloads && syntaxHelp(),
		),
		linkFilterNotice(q.queue, state, values),
		found.length > 0
			? jobTable(found, state in TIME_COLUMNS ? state : 'completed', data.at, q.queue)
			: emptyState(
					'ready',
					(FINISHED.includes(state) && noHistoryNotice([q])) || emptyText,
					allStatesLink,
				),
		footer(q, state, values, data),
	);
}
