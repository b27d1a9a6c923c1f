// Buttons for the fixes that the server suggests. Their arguments are passed through as JSON text,
// because parsing them could round 64-bit job IDs.

import { actionButton } from './actions.js';
import { isPaused } from './api.js';
import { pluralize, renderMessage } from './format.js';
import { code } from './components.js';

export const retriedMessage = (n) => `Requeued ${pluralize(n, 'job')}.`;

// Reports the result of the "cancel" statement. An active job may still complete.
export const cancelledMessage = ({ jobs, active }) =>
	[
		(jobs > active || jobs === 0) && `Cancelled ${pluralize(jobs - active, 'job')}.`,
		active > 0 &&
			`Cancellation requested for ${pluralize(active, 'active job')}, ` +
				'which may still complete.',
	]
		.filter(Boolean)
		.join(' ');

export const enqueuedMessage = (id) => `Enqueued job ${id}.`;

// Extracts the job IDs, as strings, from a call's JSON arguments.
export const parseJobIds = (values) =>
	values.match(/"job_ids": \[([\d, ]*)\]/)?.[1].split(', ') ?? [];

// Explanations for the job actions' confirmation dialogs.
export const CONFIRMATION_TEXT = {
	cancel:
		'A waiting job will never run. If a job is active, its worker is asked to stop it. ' +
		'Child jobs are also cancelled.',
	delete:
		'Deleting a job is permanent. Any group it blocks will continue without it, and jobs ' +
		'that are waiting for it stay pending, unless they have an after_dead policy.',
	run_now:
		'A delayed job will stop waiting for its start time. A pending job will stop waiting ' +
		'for other jobs, and its batch, if it has one, will be closed. This cannot be undone.',
	retry: 'A workflow that has saved a step failure will get the same failure again.',
};

export const promotedMessage = (n) => `Promoted ${pluralize(n, 'job')} to run now.`;

// Shared action options and messages for running or resuming a schedule.
export const runScheduleOptions = (name) => ({
	prompt: `Run ${name} now?`,
	about: 'This enqueues an extra job that can start immediately. The schedule is unchanged.',
	done: enqueuedMessage,
});
export const scheduleResumedMessage = (name) => (isDue) =>
	isDue === null
		? `Resumed schedule ${name}, but it has no future runs.`
		: `Resumed schedule ${name}.${isDue ? ' Its time has passed, so it runs now.' : ''}`;

// What must still be true to run a job that was shown as waiting for a retry.
export const SEEN_RETRYING = { state: 'delayed', retrying: true };

// Options for running one job now. `seen` is what must not have changed, including its state.
export const runNowOptions = (job_id, seen) => ({
	call: 'run_job_now',
	values: { job_id, seen },
	prompt: `Run job ${job_id} now?`,
	about:
		seen.state === 'delayed'
			? 'It will stop waiting for its start time.'
			: 'It will stop waiting for other jobs, and its batch, if it has one, will be ' +
				'closed. This cannot be undone.',
	done: (status) =>
		({
			ok: 'The job is now ready to run.',
			pending: 'The job will run once an older job with the same unique key has finished.',
			replayed: 'The job will run, but will suspend again if its wait is still unresolved.',
		})[status],
});

// Options for cancelling one job. A waiting job that has started in the meantime is asked to stop.
export const cancelOptions = (job_id) => ({
	call: 'cancel_job',
	values: { job_id, seen: { state: ['ready', 'delayed', 'pending', 'suspended', 'active'] } },
	style: 'danger',
	prompt: `Cancel job ${job_id}?`,
	about: CONFIRMATION_TEXT.cancel,
	cancelLabel: 'Keep it',
	done: (status) => (status === 'active' ? 'Cancellation requested.' : 'Job cancelled.'),
});

export const groupResumedMessage = (key) => (isBlocked) =>
	isBlocked
		? `Group ${key} is no longer paused, but its dead job still blocks it.`
		: `Resumed group ${key}.`;

const unblockValues = ({ queue, key, blocking_job, as_of, job }, head) => ({
	queue,
	group_key: key,
	head,
	seen: { blocking_job },
	as_of,
	job,
});

const unblockedMessage = (text) => (isStillPaused) =>
	isStillPaused ? `${text} The group is still paused.` : text;

// Returns a button that skips a group's dead job. `group` has a queue, a key, and a blocking_job
// and as_of from the server. On the dead job's own screen, `job` holds its job_id and `seen`.
export function skipButton(group, style) {
	const { queue, key, blocking_job } = group;
	return actionButton('Skip job', {
		call: 'unblock_group',
		queue,
		values: unblockValues(group, 'skip'),
		style,
		prompt: `Skip dead job ${blocking_job} in group ${key}?`,
		about:
			'Later jobs in the group will run without it, and this cannot be undone. The skipped ' +
			'job stays dead. If you retry it, it will run after those jobs.',
		cancelLabel: 'Leave blocked',
		done: unblockedMessage(`Group ${key} is no longer blocked. The job stays dead.`),
	});
}

// Shows a fix as a command to run by hand. Only calls to jobq's own functions get buttons.
export const fixCommand = ({ command, needs_decision }) =>
	command && [
		needs_decision ? ' If you are sure, run ' : ' To fix this, run ',
		code(command.replace(/^-- /, '')),
	];

// Starts the job that a retrying group is waiting for, or jobs with stuck dependencies.
function runNowButton({ kind, queue, fix_arguments: values }, style) {
	const ids = parseJobIds(values);
	const options =
		ids.length === 1
			? runNowOptions(
					ids[0],
					kind === 'group_retrying' ? SEEN_RETRYING : { state: ['pending', 'suspended'] },
				)
			: {
					call: 'run_now',
					values,
					prompt: `Run ${pluralize(ids.length, 'job')} now?`,
					about: CONFIRMATION_TEXT.run_now,
					done: promotedMessage,
				};
	return actionButton('Run now', { ...options, queue, style });
}

// Returns the button that fixes a problem, if any. `p` is a possibly partial problems() row.
export function fixButton(p, style) {
	const { fix_function: call, queue, key, job_id, fix_arguments: values } = p;
	const makeButton = (label, done, more) =>
		actionButton(label, { call, values, queue, style, done, ...more });
	const retry = (label, done, more) =>
		makeButton(label, done, {
			...(p.needs_decision && { prompt: `${label}?`, about: renderMessage(p.message) }),
			...more,
		});
	// A broken handler has to be fixed by hand. Offer to pause the queue in the meantime, so that
	// jobs don't use up their attempts.
	if (p.kind === 'unusable_handler' && !isPaused(queue))
		return makeButton(
			`Pause ${queue}`,
			`${queue} is paused. Resume it once the handler is fixed.`,
			{
				call: 'pause_queue',
				values: { queue, reason: 'a handler cannot run', seen: { paused: false } },
				prompt: `Pause ${queue}?`,
				about:
					'Jobs will wait without using up attempts. The dashboard cannot repair the ' +
					'handler. Fix it in SQL, then resume the queue.',
			},
		);
	switch (call) {
		case 'resume_queue':
			return makeButton(`Resume ${queue}`, `Resumed queue ${queue}.`);
		case 'resume_group':
			return makeButton(`Resume ${key}`, groupResumedMessage(key));
		case 'run_now':
			return runNowButton(p, style);
		case 'run_schedule':
			return makeButton(`Run ${key} now`, enqueuedMessage, runScheduleOptions(key));
		case 'resume_schedule':
			return makeButton(`Resume ${key}`, scheduleResumedMessage(key));
		case 'start_handlers':
			return makeButton('Start handlers', 'Started in-database handlers.');
		case 'redrive':
			return retry(`Retry ${pluralize(parseJobIds(values).length, 'job')}`, retriedMessage);
		case 'unblock_group':
			return retry(
				'Retry 1 job',
				unblockedMessage(`Job requeued. The rest of group ${key} will run after it.`),
				{ values: unblockValues({ ...p, blocking_job: p.blocking_job ?? job_id }) },
			);
		case 'end_leases': {
			// If needs_decision is set, end_leases() may requeue more jobs than the problem
			// reports, so don't show a count.
			const all = p.needs_decision;
			const jobs = all ? null : p.jobs;
			const held = jobs ? pluralize(jobs, 'job') : 'all jobs';
			const target = JSON.parse(values);
			return makeButton(`Requeue ${held}`, retriedMessage, {
				values: { ...target, as_of: p.as_of, jobs, all },
				prompt: `Requeue ${held} held by ${target.worker || 'unnamed workers'}?`,
				about:
					(all ? 'This includes healthy jobs, even those claimed just now. ' : '') +
					'Other workers can then claim these jobs. If this worker is still running, ' +
					'its work on them will be lost.',
			});
		}
		case 'cancel':
			return actionButton('Cancel job', { ...cancelOptions(values.match(/\d+/)[0]), queue });
		case 'alter_queue': {
			const limit = Object.entries(JSON.parse(values));
			const [argument, value] = limit.find(([name]) => name !== 'queue');
			const label =
				{ concurrency: 'Concurrent jobs', rate_limit: 'Jobs per interval' }[argument] ??
				argument;
			return makeButton('Raise limit', `Updated the limit for ${queue}.`, {
				values: { queue, seen: { [argument]: value } },
				prompt: `Raise the limit for ${queue}`,
				confirmLabel: 'Save',
				inputs: [{ label, name: argument, value, type: 'number', min: 1 }],
			});
		}
		case 'signal': {
			const { name } = JSON.parse(values);
			const done = (answer) =>
				answer === 'woken'
					? 'The signal was delivered.'
					: 'The signal was saved and will be delivered when the job waits for it.';
			return makeButton(`Send ${name}`, done, {
				values: { job_id, name },
				prompt: `Send the signal ${name} to job ${job_id}`,
				about: 'The job will receive this signal and resume. This cannot be undone.',
				confirmLabel: 'Send',
				inputs: [{ label: 'Payload', hint: 'JSON, optional', name: 'payload', rows: 4 }],
			});
		}
		case 'purge_queue':
			return makeButton('Delete records', (n) => `Deleted ${pluralize(n, 'record')}.`, {
				style: 'danger',
				icon: 'trash',
				prompt: `Delete the records of lost jobs in ${queue}?`,
				about: 'Their job IDs will be lost.',
			});
		case 'close_batch':
			return makeButton('Close batch', 'Batch closed.', {
				prompt: 'Close the batch?',
				about: 'Once it is closed, only jobs already in the batch can add more.',
			});
		// adopt() gets no button: it can take minutes, and jobs would run twice if the original
		// database is still running them. problems.js mentions the function instead.
		case 'adopt':
		default:
			return null;
	}
}
