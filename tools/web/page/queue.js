// One queue: its jobs by state, page by page, and what one can do with those that are marked.

import { call, callIfAllowed, needs, who } from './api.js';
import { button } from './actions.js';
import { count, h, masked, number, sentence, table, when } from './dom.js';
import { flow, flowOf } from './flow.js';
import { fixButtons } from './fixes.js';

const states = {
	ready: 'Ready', delayed: 'Delayed', suspended: 'Suspended', pending: 'Pending', active: 'Running',
	dead: 'Dead', finished: 'Finished',
};
const filters = { name: 'Name', group_key: 'Group', has: 'Payload has', error_kind: 'Error' };
const marked = new Set();

export function address(queue, state = 'ready', values = {}) {
	const query = new URLSearchParams(Object.entries(values).filter(([, value]) => value));
	return '#' + ['queue', queue, state, query].map(encodeURIComponent).join('/');
}

// The address of a screen that shows only what has these values.
export function only(screen, values) {
	const query = new URLSearchParams(Object.entries(values).filter(([, value]) => value));
	return `#${screen}/${encodeURIComponent(query)}`;
}

// The form that chooses a queue, and more if there are other fields, for the address above.
export function chooseQueue(screen, queues, queue, ...fields) {
	return h('form', {
		class: 'filter', 'data-own': `${location.hash} ${queues.length}`,
		send: form => { location.hash = only(screen, Object.fromEntries(new FormData(form))); },
	}, fields, h('label', null, 'Queue ', h('select', { name: 'queue' }, h('option', { value: '' }, 'all'),
		queues.map(q => h('option', { value: q.queue, selected: q.queue === queue }, q.queue)))), h('button', null, 'Find'));
}

export function pauseButton(q, label = 'Pause') {
	return q.paused
		? button(`Resume ${q.queue}`, {
			call: 'resume_queue', values: { queue: q.queue }, queue: q.queue,
			done: `${q.queue} is no longer paused.`,
		})
		: button(label, {
			call: 'pause_queue', values: { queue: q.queue }, queue: q.queue,
			done: `${q.queue} is paused. Jobs that run now will finish.`,
		});
}

// How many jobs of a queue may start, and the button that changes this.
function limits(q) {
	const all = [q.concurrency && `${number(q.concurrency)} at the same time`,
		q.rate_limit && `${number(q.rate_limit)} per ${q.rate_interval}`].filter(Boolean);
	return h('p', null, all.length > 0 ? `Limits: ${all.join(', and ')}.` : 'No limits.', ' ',
		button('Change the limits', {
			call: 'alter_queue', values: { name: q.queue }, queue: q.queue, keep: 'Leave them',
			ask: `The limits of ${q.queue}. An empty field means: no limit.`, done: `${q.queue} has new limits.`,
			inputs: [{ label: 'Jobs at the same time', name: 'concurrency', value: q.concurrency, type: 'number', min: 1 },
				{ label: 'Jobs per interval', name: 'rate_limit', value: q.rate_limit, type: 'number', min: 1 },
				{ label: 'Interval', name: 'rate_interval', value: q.rate_interval, placeholder: '1 min' }],
		}));
}

// What is shown about a job depends on its state: since when, until when, or what went wrong.
function about(job, at) {
	switch (job.state) {
		case 'delayed': return ['runs ', when(job.run_at, at), job.error && `: ${job.error}`];
		case 'suspended': return ['waits for a signal', job.run_at && [', times out ', when(job.run_at, at)]];
		case 'active': return [`${job.worker ?? 'a worker'} has it since `, when(job.started, at)];
		case 'dead': return ['died ', when(job.finished, at), job.error && `: ${job.error}`];
		case 'ready':
		case 'pending': return ['enqueued ', when(job.created, at), job.error && `: ${job.error}`];
		default: return [`${job.state} `, when(job.finished, at)];
	}
}

function mark(id) {
	return h('input', {
		type: 'checkbox', 'aria-label': `Mark job ${id}`, checked: marked.has(id),
		act: box => { marked[box.checked ? 'add' : 'delete'](id); },
	});
}

// The buttons for the marked jobs. Only those that make sense in this state.
function markedButtons(queue, state) {
	const job_ids = [...marked];
	const jobs = count(job_ids.length, 'job');
	const action = (call, values, done, ask, keep) => ({
		call, values, queue, ask, keep,
		done: n => { marked.clear(); return `${done} ${count(n, 'job')}.`; },
	});
	if (!needs.cancel)
		return null;
	if (job_ids.length === 0)
		return h('p', { class: 'quiet' }, 'Mark jobs to act on them.');
	return h('p', null, `${number(job_ids.length)} marked `,
		state === 'dead' && button(`Run ${jobs} again`, action('redrive', { queue, job_ids }, 'Runs again:')),
		['delayed', 'suspended', 'pending'].includes(state) && button('Run now', action('run_now', { job_ids }, 'Runs now:')),
		['ready', 'delayed', 'suspended', 'pending', 'active'].includes(state) && button(`Cancel ${jobs}`,
			action('cancel', { job_ids }, 'Cancelled', `Cancel ${jobs} of ${queue}? They never run then.`, 'Keep them')),
		state !== 'active' && button(`Delete ${jobs}`,
			action('delete_jobs', { job_ids }, 'Deleted', `Delete ${jobs} of ${queue}? Nothing of them is left then.`, 'Keep them')));
}

// Deletes all jobs in a state, but no more than the button says.
function purgeButton(q, state) {
	const total = q?.[state];
	if (!total || state === 'active')
		return null;
	const label = `Delete ${total > 1 ? 'all ' : ''}${count(total, `${states[state].toLowerCase()} job`)}`;
	return h('p', null, button(label, {
		call: 'purge_queue', values: { queue: q.queue, states: [state] }, queue: q.queue, total,
		ask: `${label} of ${q.queue}? Nothing of them is left then.`, keep: 'Keep them',
		done: n => `Deleted ${count(n, 'job')}.`,
	}));
}

function filterForm(queue, state, values) {
	return h('form', {
		class: 'filter', 'data-own': queue + state,
		send: form => { location.hash = address(queue, state, Object.fromEntries(new FormData(form))); },
	}, Object.entries(filters).filter(([name]) =>
		(name !== 'has' || who.payloads) && (name !== 'error_kind' || state === 'dead')).map(([name, label]) =>
		h('label', null, `${label} `, h('input', {
			name, value: values[name], placeholder: name === 'has' ? '{"to": "ann"}' : null, spellcheck: 'false',
		}))), h('button', null, 'Find'));
}

function jobTable(jobs, at) {
	return table('Jobs', [
		...needs.cancel ? [{ head: 'marked', class: 'mark', cell: job => mark(job.id) }] : [],
		{ head: 'job', class: 'name', cell: job => h('a', { href: `#job/${job.id}` }, job.id) },
		{ head: 'name', cell: job => job.name },
		{ head: 'group', cell: job => job.group_key },
		{ head: 'state', class: 'text', cell: job => about(job, at) },
		{ head: 'payload', class: 'text code', cell: job => job.payload && masked(job.payload) },
	], jobs, job => job.id);
}

export default {
	title: 'Queue',
	menu: 'now',
	async load(queue, state = 'ready', query = '') {
		const values = Object.fromEntries(new URLSearchParams(query));
		const [reasons, jobs, hour, days] = await Promise.all([
			callIfAllowed('queue_reasons', { queue }), call('list_jobs', { queue, state, ...values }),
			flow({ queue }), flow({ queue, hours: true })]);
		return { at: jobs.at, reasons: reasons.rows, jobs: jobs.rows, hour: hour[0], days: days[0] };
	},
	draw({ at, queues, reasons, jobs, hour, days }, queue, state = 'ready', query = '') {
		const q = queues.find(q => q.queue === queue);
		const values = Object.fromEntries(new URLSearchParams(query));
		const next = jobs.at(-1)?.next;
		const found = jobs.filter(job => job.id);
		const back = jobs.at(-1);
		for (const id of marked) {
			if (!found.some(job => job.id === id))
				marked.delete(id);
		}
		return [
			h('h1', null, 'Queue ', queue, q?.paused && h('em', null, ' paused'), ' ', q && pauseButton(q), ' ',
				q && !q.paused && button('Pause with a reason', {
					call: 'pause_queue', values: { queue }, queue, ask: `Pause ${queue}`, keep: 'Let it run',
					inputs: [{ label: 'Reason', name: 'reason' }], done: `${queue} is paused.`,
				})),
			reasons.map(r => h('p', null, sentence(r.message), ' ',
				r.fix_function !== 'resume_queue' && fixButtons({ ...r, queue }))),
			q && limits(q),
			flowOf(q, hour, days),
			h('nav', { class: 'states', 'aria-label': 'States' }, Object.entries(states).map(([key, label]) =>
				h('a', { href: address(queue, key), 'aria-current': key === state ? 'page' : null },
					label, ' ', h('span', { class: 'quiet' }, number(q?.[key]))))),
			filterForm(queue, state, values),
			found.length > 0 ? [markedButtons(queue, state), jobTable(found, at)]
				: h('p', null, next ? 'None of the jobs so far.' : `No ${states[state].toLowerCase()} jobs.`),
			next && !back.id && h('p', { class: 'quiet' }, 'The last job searched was enqueued ', when(back.created, at), '.'),
			h('p', null, values.after && h('a', { href: address(queue, state, { ...values, after: '' }) }, 'First page'), ' ',
				next && h('a', { href: address(queue, state, { ...values, after: next }) }, 'Next page')),
			!query && purgeButton(q, state),
		];
	},
};
