// One job: why it does not run, what it has done, and its payload, which can be edited.

import { call, callIfAllowed, mayManage, needs } from './api.js';
import { button } from './actions.js';
import { clock, count, h, inFull, masked, sentence, table, when } from './dom.js';
import { fixButtons } from './fixes.js';
import { address } from './queue.js';

// Returns true if the function of a reason has a button for the job itself. It may also be about a job
// that this one waits for.
function isOwn(reason, job) {
	return ['redrive', 'run_now'].includes(reason.fix_function) && reason.fix_arguments.includes(`[${job.id}]`);
}

let editing = null; // the job whose payload is being edited
let revealed = null; // the job whose secrets are shown

// The buttons for the job. If it blocks its group, there is another one that runs it again.
function buttons(job, blocks, at) {
	const { id, queue, state } = job;
	const job_ids = [id];
	const waits = ['ready', 'delayed', 'suspended', 'pending'].includes(state);
	return [
		state === 'dead' && !blocks && editing !== id
			&& button('Run it again', { call: 'redrive', values: { queue, job_ids }, queue, done: 'The job runs again.' }),
		['delayed', 'suspended', 'pending'].includes(state)
			&& button('Run now', { call: 'run_now', values: { job_ids }, queue, done: 'The job can run now.' }),
		waits && button('Reschedule', {
			call: 'reschedule', values: { job_id: id }, queue, ask: `Reschedule job ${id}`, done: 'The job is rescheduled.',
			inputs: [{ label: 'Not before', name: 'run_at', value: inFull(job.run_at ?? at), size: 40 },
				{ label: 'Priority', name: 'priority', value: job.priority, type: 'number' }],
		}),
		(waits || state === 'active') && button('Cancel', {
			call: 'cancel', values: { job_ids }, queue, ask: `Cancel job ${id}?`, keep: 'Keep it',
			done: state === 'active' ? 'The worker is asked to stop.' : 'The job is cancelled.',
		}),
		state !== 'active' && button('Delete', {
			call: 'delete_jobs', values: { job_ids }, queue, done: 'The job is deleted.',
			ask: `Delete job ${id}? Nothing of it is left then.`, keep: 'Keep it',
		}),
	];
}

function json(label, text, job) {
	if (!text || text === '{}')
		return null;
	const shown = revealed === job.id ? text : masked(text);
	return [h('h2', null, label), h('pre', { tabindex: '0' }, shown),
		shown !== text && h('p', null, h('button', {
			type: 'button', act: () => { revealed = job.id; },
		}, 'Show hidden values'))];
}

// The payload is text all the way, so the numbers in it stay as they are.
function payload(job, blocks) {
	if (!job.shown)
		return h('p', { class: 'quiet' }, 'This dashboard shows no payloads.');
	if (editing !== job.id) {
		const editable = needs.alter_job && ['ready', 'delayed', 'suspended', 'pending', 'dead'].includes(job.state) && mayManage(job.queue);
		return [json('Payload', job.payload, job) ?? h('h2', null, 'Payload: empty'),
			editable && h('p', null, h('button', {
				type: 'button', act: () => { editing = job.id; return 'new-payload'; },
			}, 'Edit'))];
	}
	const save = {
		call: 'alter_job', queue: job.queue, done: () => { editing = null; return 'The payload is saved.'; },
		values: () => ({ job_id: job.id, payload: document.getElementById('new-payload').value }),
	};
	return [h('h2', null, 'Payload'),
		h('label', { 'data-own': job.id }, 'New payload', h('textarea', {
			id: 'new-payload', rows: Math.min(30, job.payload.split('\n').length + 1), spellcheck: 'false',
		}, new Text(job.payload))),
		h('p', null, button('Save', save), ' ',
			job.state === 'dead' && !blocks && button('Save and run again', {
				...save, done: () => { editing = null; return 'The job runs again with its new payload.'; },
				then: { call: 'redrive', values: { queue: job.queue, job_ids: [job.id] } },
			}), ' ', h('button', { type: 'button', act: () => { editing = null; } }, 'Leave it as it was'))];
}

function facts(job, at) {
	const time = value => value && [clock(value), ' (', when(value, at), ')'];
	const all = {
		Name: job.name, Attempts: `${job.attempt} of ${job.max_attempts}`,
		'Crashes in a row': job.crashes || null, Enqueued: time(job.created),
		'Runs at': time(job.run_at), Started: time(job.started), Ended: time(job.finished), Worker: job.worker,
		'Lease until': time(job.lease_until), 'Deadline': time(job.deadline), Expires: time(job.expires),
		Group: job.group_key, 'Unique key': job.unique_key, Priority: job.priority, Progress: job.progress,
	};
	return h('dl', null, Object.entries(all).filter(([, value]) => value !== null && value !== undefined && value !== '')
		.map(([name, value]) => h('div', null, h('dt', null, name), h('dd', null, value))));
}

function links(label, jobs) {
	return jobs.length > 0 && h('p', null, `${label} `, jobs.map((job, i) =>
		[i > 0 && ', ', h('a', { href: `#job/${job.id}` }, job.id), ` (${job.state})`]));
}

export default {
	title: 'Job',
	menu: 'now',
	async load(job_id) {
		const [job, reasons, steps, dependencies] = await Promise.all([
			call('job', { job_id }), call('job_reasons', { job_id }),
			callIfAllowed('steps', { job_id }), callIfAllowed('dependencies', { job_id })]);
		return { at: job.at, job: job.rows[0], reasons: reasons.rows, steps: steps.rows, dependencies: dependencies.rows };
	},
	draw({ at, job, reasons, steps, dependencies }, id) {
		if (!job) {
			return [h('h1', null, `Job ${id}`),
				h('p', null, 'There is no such job. It was deleted, or you may not read it.')];
		}
		const failures = job.failures ?? [];
		const blocks = reasons.some(r => r.fix_function === 'unblock_group');
		return [
			h('h1', null, `Job ${job.id} `, h('small', null, h('a', { href: address(job.queue) }, job.queue), ` ${job.state}`)),
			reasons.filter(r => r.fix_function !== 'redrive' || !isOwn(r, job)).map(r =>
				h('p', null, sentence(r.message), ' ',
					!isOwn(r, job) && fixButtons({ ...r, queue: job.queue, key: job.group_key, job_id: job.id }))),
			h('p', null, buttons(job, blocks, at)),
			links('Waits for', dependencies.filter(d => d.direction === 'on')),
			links('Awaited by', dependencies.filter(d => d.direction === 'by')),
			facts(job, at),
			payload(job, blocks),
			json('Headers', job.headers, job),
			json('Result', job.result, job),
			failures.length > 0 && [h('h2', null, count(failures.length, 'failure')), table('Failures', [
				{ head: 'attempt', class: 'n first', cell: f => (f.attempt > 0 ? f.attempt : 'earlier') },
				{ head: 'at', class: 'name', cell: f => when(f.at, at) },
				{ head: 'error', class: 'text lines', cell: f => f.error },
			], [...failures].reverse(), f => String(f.attempt) + f.at)],
			steps.length > 0 && [h('h2', null, 'Steps'), table('Steps', [
				{ head: 'step', class: 'name', cell: s => s.name },
				{ head: 'at', cell: s => when(s.at, at) },
				{ head: 'result', class: 'text code', cell: s => s.result && masked(s.result) },
			], steps, s => s.name)],
		];
	},
};
