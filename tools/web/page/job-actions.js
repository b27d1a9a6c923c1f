// The job screen's buttons and their dialogs.

import { actionButton } from './actions.js';
import { hasPrivilege, runsCommands, session } from './api.js';
import { countUnfinishedChildren, hasMoreChildren } from './children.js';
import { commandSchedule } from './commands.js';
import { buttonGroup } from './components.js';
import { cancelOptions, CONFIRMATION_TEXT, enqueuedMessage, runNowOptions } from './fixes.js';
import { formatNumber, formatTimestamp, pluralize, zone } from './format.js';
import { STARTABLE, WAITING } from './jobs.js';
import { MASK, maskedForEditing } from './secrets.js';
import { rewrapped } from './wrapped.js';

const openNewJob = (id) => {
	location.hash = `#job/${id}`;
	return enqueuedMessage(id);
};

// The payload is edited and sent as text, so that large numbers aren't rounded. Its secrets stay
// masked unless the user has revealed them.
function payloadInput({ payload, unmasked }) {
	const masks = payload !== unmasked.payload && maskedForEditing(unmasked.payload);
	return {
		label: 'Payload',
		hint: masks ? `JSON. Leave a ${MASK} mask as it is to keep its secret.` : 'JSON',
		name: 'payload',
		value: masks ? masks.text : payload,
		encode: (edited) => rewrapped(masks ? masks.restore(edited) : edited, unmasked),
		required: true,
		rows: Math.min(20, Math.max(4, payload?.split('\n').length ?? 0)),
	};
}

// What must not have changed for an action on a dead or finished job. The state isn't enough,
// because a retried job can die again.
export const seenFinished = ({ state, finished_at, payload_hash }) => ({
	state,
	finished_at,
	payload_hash,
});

// Like seenFinished(), but for a waiting job, which can run and be delayed again.
const seenWaiting = ({ state, round, run_at }) => ({ state, round, start_time: run_at });

// Warns that a new run would overlap with the previous run's children.
function unfinishedChildrenWarning(children) {
	const live = countUnfinishedChildren(children);
	const jobs = pluralize(live, 'unfinished child job', hasMoreChildren(children));
	const them = live === 1 ? 'it' : 'them';
	return (
		live > 0 &&
		` The previous run has ${jobs}, which will keep running. To avoid doing the work twice, ` +
			`wait for ${them} or cancel ${them} first.`
	);
}

// Returns the options for retrying a dead job.
function retryOptions(job) {
	const { id, queue, outdated } = job;
	return {
		call: 'retry_job',
		queue,
		values: { queue, job_id: id, seen: { ...seenFinished(job), outdated } },
		prompt: outdated ? `Job ${id} is outdated. Retry it anyway?` : null,
		about: 'It was cancelled, is past its expiration time, or was superseded by a newer job.',
		done: 'Job requeued.',
	};
}

// Like retryOptions(), but discards the job's saved steps.
function startOverOptions(job, children) {
	const { id, outdated } = job;
	const retry = retryOptions(job);
	return {
		...retry,
		values: { ...retry.values, keep_steps: false },
		style: 'danger',
		prompt: outdated ? `Job ${id} is outdated. Run it again anyway?` : `Run job ${id} again?`,
		about: [
			job.round > 1
				? `The job will start round ${formatNumber(job.round)}`
				: 'The job will start',
			' over and repeat every step, including completed steps and child calls. Its saved ' +
				'results and the signals it has consumed are discarded.',
			unfinishedChildrenWarning(children),
		],
	};
}

// Returns the button that enqueues a copy of a finished job.
export function rerunButton(job, children = [], style = '') {
	return actionButton('Run again', {
		style,
		call: 'rerun',
		queue: job.queue,
		values: { job_id: job.id, name: commandSchedule(job.queue), seen: seenFinished(job) },
		icon: 'retry',
		done: openNewJob,
		prompt: `Run job ${job.id} again?`,
		about: [
			'This enqueues a copy of the job, which starts from ',
			job.round > 1
				? `the payload of round ${formatNumber(job.round)}, not the original one.`
				: 'the beginning.',
			unfinishedChildrenWarning(children),
		],
		inputs:
			session.payloads && job.payload === null
				? [{ ...payloadInput(job), hint: 'JSON (the original was not retained)' }]
				: null,
	});
}

function rescheduleButton(job, at) {
	const { id, queue, state, priority, run_at, group_key } = job;
	return actionButton('Reschedule', {
		call: 'alter_job',
		values: { job_id: id, zone, seen: { ...seenWaiting(job), priority } },
		queue,
		prompt: `Reschedule job ${id}`,
		about:
			state === 'suspended'
				? 'This job is suspended, so you can only change its priority.'
				: group_key && 'A delayed job loses its position in its group.',
		confirmLabel: 'Save',
		done: 'Job rescheduled.',
		inputs: [
			state !== 'suspended' && {
				label: 'Not before',
				hint: `in ${zone}, unless you name another zone`,
				name: 'run_at',
				value: formatTimestamp(run_at ?? at),
			},
			{
				label: 'Priority',
				hint: 'lower numbers run first',
				name: 'priority',
				value: priority,
				type: 'number',
			},
		].filter(Boolean),
	});
}

function editPayloadButton(job, children) {
	const isDead = job.state === 'dead';
	const { round, payload_hash } = job;
	const seen = isDead ? seenFinished(job) : { state: WAITING, round, payload_hash };
	return actionButton('Edit payload', {
		call: 'alter_job',
		values: { job_id: job.id, seen },
		queue: job.queue,
		prompt: `Edit the payload of job ${job.id}`,
		about: [
			'Saving overwrites the current payload.',
			job.has_steps &&
				' Steps, child calls and waits that the job has saved keep their results from ' +
					'the old payload, and will not run again.',
			job.has_steps && isDead && ' To repeat them, choose “Save and run again”.',
		],
		confirmLabel: 'Save',
		done: 'Payload saved.',
		inputs: [payloadInput(job)],
		alternatives: [
			isDead && { ...retryOptions(job), label: 'Save and retry' },
			isDead &&
				job.has_steps && {
					...startOverOptions(job, children),
					label: 'Save and run again',
				},
		].filter(Boolean),
	});
}

function cancelButton({ id, queue }, children) {
	const andChildren = countUnfinishedChildren(children) > 0 ? ' and children' : '';
	return actionButton(`Cancel job${andChildren}`, {
		...cancelOptions(id),
		queue,
		icon: 'cancelled',
	});
}

function deleteButton(job) {
	const { id, queue } = job;
	return actionButton('Delete', {
		call: 'delete_job',
		queue,
		values: { job_id: id, seen: seenFinished(job) },
		style: 'danger',
		icon: 'trash',
		prompt: `Delete job ${id}?`,
		about: CONFIRMATION_TEXT.delete,
		cancelLabel: 'Keep it',
		done: 'Job deleted.',
	});
}

// Returns the job's action buttons. If the job is blocking its group, its retry button comes with
// that explanation instead.
export function jobButtons(job, { at, reasons, children }) {
	const { id, queue, state } = job;
	const isDead = state === 'dead';
	const isWaiting = WAITING.includes(state);
	// Only members of a command's role can add runs or choose a payload, and no grant changes that.
	const maySteer = !runsCommands(queue) || hasPrivilege(queue, 'enqueue');
	// A command's scheduled run always gets the schedule's payload.
	const hasOwnPayload = !(commandSchedule(queue) && /^ {4}"schedule":/m.test(job.headers));
	const mayEdit = session.payloads && maySteer && hasOwnPayload;
	return buttonGroup(
		isDead &&
			!reasons.some((r) => r.fix_function === 'unblock_group') &&
			actionButton('Retry', { ...retryOptions(job), style: 'primary', icon: 'retry' }),
		isDead &&
			job.has_steps &&
			actionButton('Run again', { ...startOverOptions(job, children), icon: 'retry' }),
		job.can_rerun && maySteer && rerunButton(job, children),
		STARTABLE.includes(state) &&
			actionButton('Run now', {
				...runNowOptions(id, seenWaiting(job)),
				queue,
				icon: 'play',
			}),
		isWaiting && rescheduleButton(job, at),
		mayEdit && (isWaiting || isDead) && editPayloadButton(job, children),
		isWaiting || state === 'active' ? cancelButton(job, children) : deleteButton(job),
	);
}
