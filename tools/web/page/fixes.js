// The buttons for the calls that the server suggests to fix a problem. Their arguments stay JSON
// text, in which the ids of jobs are not rounded.

import { button } from './actions.js';
import { isPaused } from './api.js';
import { count, sentence } from './format.js';
import { code } from './parts.js';

export const retried = n => `Requeued ${count(n, 'job')}.`;

export const enqueued = id => `Enqueued job ${id}.`;

// The ids of the jobs that the arguments of a call name.
export const idsOf = values => values.match(/"job_ids": \[([\d, ]*)\]/)?.[1].split(', ') ?? [];

// What the questions say about the calls for jobs.
export const ABOUT = {
	cancel:
		'A waiting job will never run. If a job is active, its worker is asked to stop it. ' +
		'Child jobs are also cancelled.',
	delete:
		'Deleting a job is permanent. Any group it blocks will continue without it, and jobs ' +
		'that are waiting for it stay pending, unless they have an after_dead policy.',
	run_now:
		'Each job will stop waiting for its start time or other jobs, and its batch will be ' +
		'closed. This cannot be undone.',
};

export const runsNow = n => `Promoted ${count(n, 'job')} to run now.`;

// The parts of an action that runs or resumes a schedule.
export const scheduleRun = name => ({
	ask: `Run ${name} now?`,
	about: 'This enqueues an extra job that can start immediately. The schedule is unchanged.',
	done: enqueued,
});
export const scheduleResumed = name => next =>
	next ? `Resumed schedule ${name}.` : `Resumed schedule ${name}, but it has no future runs.`;

export function skipButton(queue, group_key, style) {
	return button('Skip job', {
		call: 'unblock_group',
		queue,
		values: { queue, group_key, head: 'skip' },
		style,
		ask: `Skip the dead job in group ${group_key}?`,
		about:
			'Later jobs in the group will run without it, and this cannot be undone. The skipped ' +
			'job stays dead. If you retry it, it will run after those jobs.',
		no: 'Leave blocked',
		done: `Group ${group_key} is no longer blocked. The job stays dead.`,
	});
}

// Shows a fix that has no button, because the dashboard only calls jobq's own functions.
export const fixCommand = ({ command, needs_decision }) =>
	command && [
		needs_decision ? ' If you are sure, run ' : ' To fix this, run ',
		code(command.replace(/^-- (?!On shard)/, '')),
	];

// p has the columns of problems(), as far as they are known.
export function fixButton(p, style) {
	const { fix_function: call, queue, key, job_id, fix_arguments: values } = p;
	const make = (label, done, more) =>
		button(label, { call, values, queue, style, done, ...more });
	const retry = (label, done) =>
		make(label, done, p.needs_decision && { ask: `${label}?`, about: sentence(p.message) });
	// Only a person may choose the code that runs. Until then, a pause saves the jobs' attempts.
	if (p.kind === 'unusable_handler' && !isPaused(queue))
		return make(`Pause ${queue}`, `${queue} is paused. Resume it once the handler is fixed.`, {
			call: 'pause_queue',
			values: { queue, reason: 'a handler cannot run' },
			ask: `Pause ${queue}?`,
			about:
				'Jobs will wait without using up attempts. The dashboard cannot repair the ' +
				'handler. Fix it in SQL, then resume the queue.',
		});
	switch (call) {
		case 'resume_queue':
			return make(`Resume ${queue}`, `Resumed queue ${queue}.`);
		case 'resume_group':
			return make(`Resume ${key}`, `Resumed group ${key}.`);
		case 'run_now':
			return make('Run now', runsNow, {
				ask: `Run ${count(idsOf(values).length, 'job')} now?`,
				about: ABOUT.run_now,
			});
		case 'run_schedule':
			return make(`Run ${key} now`, enqueued, scheduleRun(key));
		case 'resume_schedule':
			return make(`Resume ${key}`, scheduleResumed(key));
		case 'start_handlers':
			return make('Start handlers', 'Started in-database handlers.');
		case 'redrive': {
			const jobs = idsOf(values).length;
			if (jobs > 0) return retry(`Retry ${count(jobs, 'job')}`, retried);
			const { error_kind, max_jobs } = JSON.parse(values);
			return make('Retry all with this error', retried, {
				values: { queue, error_kind },
				total: max_jobs,
				ask: `Retry all dead jobs in ${queue} with this error?`,
				about: p.needs_decision
					? sentence(p.message)
					: 'This includes dead jobs reported under a group or schedule problem. ' +
						'Outdated jobs are skipped.',
			});
		}
		case 'unblock_group':
			return retry(
				'Retry 1 job',
				`Job requeued. The rest of group ${key} will run after it.`,
			);
		case 'end_leases': {
			// If the fix needs a decision, it may also take jobs that were not counted.
			const held = p.jobs && !p.needs_decision ? count(p.jobs, 'job') : 'all jobs';
			return make(`Requeue ${held}`, retried, {
				ask: `Requeue ${held} held by ${key ?? 'unnamed workers'}?`,
				about:
					'Other workers can then claim these jobs. If this worker is still running, ' +
					'its work on them will be lost.',
			});
		}
		case 'cancel': {
			const [id] = values.match(/\d+/);
			return make('Cancel job', 'Cancellation requested.', {
				values: { job_ids: [id] },
				style: 'danger',
				ask: `Cancel job ${id}?`,
				about: ABOUT.cancel,
				no: 'Keep it',
			});
		}
		case 'alter_queue': {
			const limit = Object.entries(JSON.parse(values));
			const [argument, value] = limit.find(([name]) => name !== 'queue');
			const label =
				{ concurrency: 'Concurrent jobs', rate_limit: 'Jobs per interval' }[
					argument
				] ?? argument;
			return make('Raise limit', `Updated the limit for ${queue}.`, {
				values: { queue },
				ask: `Raise the limit for ${queue}`,
				yes: 'Save',
				inputs: [{ label, name: argument, value, type: 'number', min: 1 }],
			});
		}
		case 'signal': {
			const { name } = JSON.parse(values);
			const done = answer =>
				answer === 'woken'
					? 'The signal was delivered.'
					: 'The signal was saved and will be delivered when the job waits for it.';
			return make(`Send ${name}`, done, {
				values: { job_id, name },
				ask: `Send the signal ${name} to job ${job_id}`,
				about: 'The job will receive this signal and resume. This cannot be undone.',
				yes: 'Send',
				inputs: [{ label: 'Payload', hint: 'JSON, optional', name: 'payload', rows: 4 }],
			});
		}
		case 'purge_queue':
			return make('Delete records', n => `Deleted ${count(n, 'record')}.`, {
				style: 'danger',
				icon: 'trash',
				ask: `Delete the records of lost jobs in ${queue}?`,
				about: 'Their job IDs will be lost.',
			});
		case 'close_batch':
			return make('Close batch', 'Batch closed.', {
				ask: 'Close the batch?',
				about: 'Once it is closed, only jobs already in the batch can add more.',
			});
		// It can take minutes, and if the original also runs the jobs, they run twice. So
		// problems.js only names the function.
		case 'adopt':
		default:
			return null;
	}
}
