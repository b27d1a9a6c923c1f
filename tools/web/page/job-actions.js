// The job screen's buttons and their dialogs.

import { actionButton } from './actions.js';
import { session } from './api.js';
import { countUnfinishedChildren, hasMoreChildren } from './children.js';
import { buttonGroup, reasonRow } from './components.js';
import { CONFIRMATION_TEXT, enqueuedMessage } from './fixes.js';
import { formatNumber, formatTimestamp } from './format.js';
import { FINISHED, STARTABLE, WAITING } from './jobs.js';

const openNewJob = (id) => {
	location.hash = `#job/${id}`;
	return enqueuedMessage(id);
};

// The payload is edited and sent as text, never parsed, so that large numbers aren't rounded.
const payloadInput = (job) => ({
	label: 'Payload',
	hint: 'JSON',
	name: 'payload',
	value: job.unmasked.payload,
	required: true,
	rows: Math.min(20, Math.max(4, job.payload?.split('\n').length ?? 0)),
});

export const hasSavedFailure = (timeline) => timeline[0]?.job_has_saved_failure;

// Warns that retrying a dead job replays its saved failure, and offers to start over. rerun()
// rejects dead jobs, so this "Run again" button redrives the job without its steps.
export function savedFailureRow({ id, queue, state, outdated }, { timeline }) {
	if (state !== 'dead' || !hasSavedFailure(timeline)) return null;
	const button = actionButton('Run again', {
		call: 'redrive',
		queue,
		values: { queue, job_ids: [id], outdated, keep_steps: false },
		style: 'danger',
		icon: 'retry',
		prompt: outdated ? `Job ${id} is outdated. Run it again anyway?` : `Run job ${id} again?`,
		about:
			'The job will start over and repeat every step, including completed steps and ' +
			'child calls. Its saved results and the signals it has consumed are discarded.',
		done: 'Job requeued.',
	});
	return reasonRow(
		'warning',
		'A retry will replay a saved failure.',
		[
			'The failed step will not run, and the job will get the same error from it again.',
			button &&
				' To start over, use “Run again”, which repeats every step, even completed ones.',
		],
		buttonGroup(button),
	);
}

// Returns the job's action buttons. If the job is blocking its group, its retry button comes from
// explanationRows() instead.
export function jobButtons(job, { at, reasons, children }) {
	const { id, queue, state: jobState } = job;
	const action = { queue, values: { queue, job_ids: [id] } };
	const isWaiting = WAITING.includes(jobState);
	const retry = jobState === 'dead' &&
		!reasons.some((r) => r.fix_function === 'unblock_group') && {
			...action,
			call: 'redrive',
			values: { ...action.values, outdated: job.outdated },
			prompt: job.outdated ? `Job ${id} is outdated. Retry it anyway?` : null,
			about:
				'It was cancelled, is past its expiration time, ' +
				'or was superseded by a newer job.',
			done: 'Job requeued.',
		};
	const live = countUnfinishedChildren(children);
	const counted =
		live > 0 ? ` and ${formatNumber(live)} ${live === 1 ? 'child' : 'children'}` : '';
	const andChildren = hasMoreChildren(children) ? ' and its children' : counted;
	return buttonGroup(
		retry && actionButton('Retry', { ...retry, style: 'primary', icon: 'retry' }),
		FINISHED.includes(jobState) &&
			actionButton('Run again', {
				call: 'rerun',
				queue,
				values: { job_id: id },
				icon: 'retry',
				done: openNewJob,
				prompt: `Run job ${id} again?`,
				about: 'This enqueues a copy of the job, which starts from the beginning.',
				inputs:
					session.payloads && job.payload === null
						? [{ ...payloadInput(job), hint: 'JSON (the original was not retained)' }]
						: null,
			}),
		STARTABLE.includes(jobState) &&
			actionButton('Run now', {
				...action,
				call: 'run_now',
				icon: 'play',
				prompt: `Run job ${id} now?`,
				about: CONFIRMATION_TEXT.run_now,
				done: 'The job is now ready to run.',
			}),
		isWaiting &&
			actionButton('Reschedule', {
				call: 'alter_job',
				values: { job_id: id },
				queue,
				prompt: `Reschedule job ${id}`,
				about:
					jobState === 'suspended'
						? 'This job is suspended, so you can only change its priority.'
						: job.group_key && 'A delayed job loses its position in its group.',
				confirmLabel: 'Save',
				done: 'Job rescheduled.',
				inputs: [
					jobState !== 'suspended' && {
						label: 'Not before',
						name: 'run_at',
						value: formatTimestamp(job.run_at ?? at),
					},
					{
						label: 'Priority',
						hint: 'lower numbers run first',
						name: 'priority',
						value: job.priority,
						type: 'number',
					},
				].filter(Boolean),
			}),
		session.payloads &&
			(isWaiting || jobState === 'dead') &&
			actionButton('Edit payload', {
				call: 'alter_job',
				values: { job_id: id },
				queue,
				prompt: `Edit the payload of job ${id}`,
				about: 'Saving overwrites the current payload.',
				confirmLabel: 'Save',
				done: 'Payload saved.',
				inputs: [payloadInput(job)],
				followUp: retry && { ...retry, label: 'Save and retry' },
			}),
		isWaiting || jobState === 'active'
			? actionButton(`Cancel job${andChildren}`, {
					...action,
					call: 'cancel',
					style: 'danger',
					icon: 'cancelled',
					prompt: `Cancel job ${id}${andChildren}?`,
					about: CONFIRMATION_TEXT.cancel,
					cancelLabel: 'Keep it',
					done: jobState === 'active' ? 'Cancellation requested.' : 'Job cancelled.',
				})
			: actionButton('Delete', {
					...action,
					call: 'delete_jobs',
					style: 'danger',
					icon: 'trash',
					prompt: `Delete job ${id}?`,
					about: CONFIRMATION_TEXT.delete,
					cancelLabel: 'Keep it',
					done: 'Job deleted.',
				}),
	);
}
