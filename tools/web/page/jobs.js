// The jobs of a queue by state, page by page, and what one can do with those that are selected.

import { button } from './actions.js';
import { only, queueAddress } from './addresses.js';
import { call, offers, who } from './api.js';
import { h } from './dom.js';
import { retried } from './fixes.js';
import { capital, count, duration, moment, number, secondsOf, when } from './format.js';
import { noHistory } from './names.js';
import {
	code,
	empty,
	faint,
	field,
	jobLink,
	name,
	onPhone,
	orDash,
	stateIcon,
	table,
	toned,
} from './parts.js';

export const WAITING = ['ready', 'delayed', 'pending', 'suspended'];
export const FINISHED = ['completed', 'cancelled', 'expired'];
const HELD = ['pending', 'suspended']; // the states in which a job waits for more than a time
const MANY = 100; // the statement waits counts no further
const selected = new Set();

// The last column for each state: its head, and the time that it shows.
const TIMES = {
	ready: ['Enqueued', (job, at) => when(job.enqueued_at, at)],
	delayed: ['Starts', (job, at) => when(job.run_at, at)],
	pending: ['Enqueued', (job, at) => when(job.enqueued_at, at)],
	suspended: ['Times out', (job, at) => orDash(when(job.run_at, at))],
	active: ['Started', (job, at) => when(job.started_at, at)],
	completed: ['Completed', job => moment(job.finished_at)],
	cancelled: ['Cancelled', job => moment(job.finished_at)],
	expired: ['Expired', job => moment(job.finished_at)],
	dead: ['Died', job => moment(job.finished_at)],
};

// Asks for a page of jobs, and for what those wait that are pending or suspended.
export async function loadJobs(queue, state, values) {
	const { rows } = await call('list_jobs', { queue, state, ...values });
	if (!HELD.includes(state)) return rows;
	const waits = await call('waits', { job_ids: rows.map(job => job.id).filter(Boolean) });
	return rows.map(job => ({ ...job, waits: waits.rows.find(w => w.id === job.id) }));
}

function waitsFor({ signals, jobs, dead, first_job, open }) {
	const others = jobs < MANY ? count(jobs, 'job') : `${MANY}+ jobs`;
	const parts = [
		signals && ['signal ', name(signals.join(' or '), null, 'mono')],
		jobs > 0 && (jobs === 1 ? ['job ', jobLink(first_job)] : others),
		dead && toned('dead', jobs === 1 ? 'which is dead' : 'some are dead'),
		open && 'its batch to close',
	].filter(Boolean);
	return orDash(parts.length > 0 && parts.map((part, i) => [i > 0 && ', ', part]));
}

function checkbox(label, ids) {
	return h('input', {
		type: 'checkbox',
		'aria-label': label,
		checked: ids.every(id => selected.has(id)),
		act: box => ids.forEach(id => selected[box.checked ? 'add' : 'delete'](id)),
	});
}

// The buttons that make sense for the selected jobs in this state.
function selectedButtons(queue, state, found) {
	const job_ids = [...selected];
	const current = found.filter(job => selected.has(job.id) && !job.outdated).length;
	const jobs = count(job_ids.length, 'job');
	const action = (method, done, more) => ({
		call: method,
		values: { queue, job_ids },
		queue,
		...more,
		done: n => {
			selected.clear();
			return done(n);
		},
	});
	return h(
		'div',
		{ class: 'actions push' },
		h('b', null, `${number(job_ids.length)} selected`),
		state === 'dead' &&
			current > 0 &&
			button(
				`Retry ${count(current, 'job')}`,
				action('redrive', retried, { style: 'primary', icon: 'retry' }),
			),
		WAITING.slice(1).includes(state) &&
			button(
				`Run ${jobs} now`,
				action('run_now', n => `${count(n, 'job')} can run now.`, {
					style: 'primary',
					icon: 'play',
				}),
			),
		[...WAITING, 'active'].includes(state) &&
			button(
				`Cancel ${jobs}`,
				action('cancel', n => `Cancelled ${count(n, 'job')}.`, {
					style: 'danger',
					icon: 'cancelled',
					ask: `Cancel ${jobs} of ${queue}?`,
					no: 'Keep them',
					about: 'They will not run, and neither will their children.',
				}),
			),
		state !== 'active' &&
			button(
				`Delete ${jobs}`,
				action('delete_jobs', n => `Deleted ${count(n, 'job')}.`, {
					style: 'danger',
					icon: 'trash',
					ask: `Delete ${jobs} of ${queue}?`,
					about: 'Nothing of them is left then.',
					no: 'Keep them',
				}),
			),
	);
}

function filters(queue, state, values) {
	const input = (label, key, more) => field(label, { name: key, value: values[key], ...more });
	return h(
		'form',
		{
			'data-own': location.hash,
			send: form => {
				location.hash = queueAddress(queue, state, Object.fromEntries(new FormData(form)));
			},
		},
		input('Name', 'name'),
		input('Group', 'group_key'),
		who.payloads && input('Payload contains', 'has', { title: 'JSON, such as {"to": "ann"}' }),
		values.error_kind && input('Error', 'error_kind'),
		h('button', { class: 'button' }, 'Find'),
	);
}

function jobTable(queue, jobs, state, at) {
	const some = key => jobs.some(job => job[key]);
	const [head, time] = TIMES[state];
	const held = HELD.includes(state);
	const suspended = state === 'suspended';
	const since = job => job.waits.since && when(job.waits.since, at);
	return table(
		`${capital(state)} jobs`,
		[
			offers('cancel', queue) && {
				head: checkbox(
					'Select all on this page',
					jobs.map(job => job.id),
				),
				class: 'tight',
				cell: job => checkbox(`Select job ${job.id}`, [job.id]),
			},
			{
				head: 'Job',
				main: true,
				cell: job => [jobLink(job.id), job.outdated && [' ', faint('outdated')]],
			},
			{
				head: 'Name',
				cell: job => [orDash(name(job.name)), held && onPhone(waitsFor(job.waits))],
			},
			held && { head: 'Waits for', class: 'wide', cell: job => waitsFor(job.waits) },
			suspended && { head: 'Since', class: 'num', cell: job => orDash(since(job)) },
			some('group_key') && {
				head: 'Group',
				class: 'wide',
				cell: job => orDash(name(job.group_key)),
			},
			{
				head: 'Attempts',
				class: 'num wide',
				cell: job => `${job.attempt} of ${job.max_attempts}`,
			},
			state === 'active' && {
				head: 'Worker',
				class: 'apart wide',
				cell: job => orDash(name(job.worker)),
			},
			state === 'completed' && {
				head: 'Run time',
				class: 'num wide',
				cell: job =>
					job.started_at &&
					duration(secondsOf(job.finished_at) - secondsOf(job.started_at)),
			},
			some('error') && {
				head: 'Last error',
				class: 'apart clip wide',
				cell: job => code(job.error),
			},
			who.payloads && {
				head: 'Payload',
				class: 'apart clip optional',
				cell: job => job.payload && faint(code(job.payload)),
			},
			{ head, class: suspended ? 'num wide' : 'num', cell: job => time(job, at) },
		],
		jobs,
		job => job.id,
	);
}

function footer(q, state, values, { at, jobs }) {
	const found = jobs.filter(job => job.id).length;
	const last = jobs.at(-1);
	const filtered = Object.keys(values).some(key => key !== 'start_after');
	const kept = state === 'dead' ? q.keep_dead : FINISHED.includes(state) && q.keep_completed;
	const link = (label, start_after) =>
		h(
			'a',
			{ class: 'button', href: queueAddress(q.queue, state, { ...values, start_after }) },
			label,
		);
	return (
		(last || values.start_after) &&
		h(
			'footer',
			null,
			h(
				'p',
				null,
				q[state] > found && !filtered
					? `${number(found)} of ${count(q[state], `${state} job`)}`
					: count(found, `${state} job`),
				kept ? `, newest first. They are kept for ${duration(kept)}. ` : '. ',
				last?.next &&
					!last.id &&
					last.enqueued_at && [
						'The last job searched was enqueued ',
						when(last.enqueued_at, at),
						'. ',
					],
				state === 'dead' &&
					h('a', { href: only('dead', { queue: q.queue }) }, 'Show them by error'),
			),
			h(
				'div',
				{ class: 'actions push' },
				values.start_after && link('First', ''),
				last?.next && link('Next', last.next),
			),
		)
	);
}

// The panel with the jobs of the queue q. "values" are its filters, and where the page begins.
export function jobList(q, state, values, data) {
	const found = data.jobs.filter(job => job.id);
	for (const id of selected) {
		if (!found.some(job => job.id === id)) selected.delete(id);
	}
	const nothing =
		data.jobs.length > 0
			? 'None of the jobs searched so far matches.'
			: `No ${state} jobs${Object.keys(values).length > 0 ? ' match' : ''}.`;
	return h(
		'section',
		{ class: 'panel', 'data-key': 'jobs' },
		h(
			'nav',
			{ class: 'tabs', 'aria-label': 'Jobs by state' },
			Object.keys(TIMES).map(key =>
				h(
					'a',
					{
						href: queueAddress(q.queue, key),
						'aria-current': key === state ? 'true' : null,
					},
					stateIcon(key),
					capital(key),
					' ',
					key in q && h('span', { class: 'count' }, number(q[key])),
				),
			),
		),
		h(
			'div',
			{ class: 'toolbar' },
			filters(q.queue, state, values),
			selected.size > 0 && selectedButtons(q.queue, state, found),
		),
		found.length > 0
			? jobTable(q.queue, found, state in TIMES ? state : 'completed', data.at)
			: empty('ready', (FINISHED.includes(state) && noHistory([q])) || nothing),
		footer(q, state, values, data),
	);
}
