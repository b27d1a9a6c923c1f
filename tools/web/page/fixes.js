// The buttons for the calls that the server suggests to fix a problem. Their arguments stay JSON
// text, in which the ids of jobs are not rounded.

import { button } from './actions.js';
import { count, h } from './dom.js';

export function fixButtons(p) {
	const { fix_function: call, queue, key, job_id, fix_arguments: values } = p;
	const action = done => ({ call, values, queue, done });
	switch (call) {
		case 'resume_queue': return button(`Resume ${queue}`, action(`${queue} is no longer paused.`));
		case 'resume_group': return button(`Resume ${key}`, action(`Group ${key} is no longer paused.`));
		case 'run_now': return button('Run now', action('The jobs no longer wait.'));
		case 'run_schedule': return button(`Run ${key} now`, action(id => `Job ${id} is enqueued.`));
		case 'resume_schedule': return button(`Resume ${key}`, action(`${key} is scheduled again.`));
		case 'start_handlers': return button('Start the handlers', action('The handlers run again.'));
		case 'end_leases': return button('Release jobs', {
			...action(n => `${count(n, 'job')} can run again.`), keep: 'Leave them',
			ask: `Release ${count(p.jobs, 'job')} of ${key ?? 'workers without a name'}? Then other workers `
				+ 'can take them. If the worker still runs, its work on them is lost.',
		});
		case 'redrive': {
			const ids = values.match(/"job_ids": \[([\d, ]*)\]/)[1].split(', ');
			return [
				h('a', { href: ids.length === 1 ? `#job/${ids[0]}` : '#dead' }, ids.length === 1 ? 'See it' : 'See them'), ' ',
				button(`Run ${count(ids.length, 'job')} again`, action(n => `${count(n, 'job')} can run again.`)),
			];
		}
		case 'unblock_group': return [
			button('Run it again', action(`The job can run again, and then the rest of group ${key}.`)),
			button('Skip job', {
				call, queue, values: { queue, group_key: key, head: 'skip' },
				done: `Group ${key} can continue. The job stays a dead letter.`,
			}),
		];
		case 'alter_queue': {
			const { name, ...limit } = JSON.parse(values);
			const [[argument, value]] = Object.entries(limit);
			return button('Raise the limit', {
				call, queue, values: { name }, ask: `The limit of ${queue}`, keep: 'Leave it',
				inputs: [{
					label: argument === 'concurrency' ? 'Jobs at the same time' : 'Jobs per interval', name: argument, value,
					type: 'number', min: 1,
				}],
				done: `${queue} has a new limit.`,
			});
		}
		case 'signal': {
			const { name } = JSON.parse(values);
			return button(`Send ${name}`, {
				call, queue, values: { job_id, name }, ask: `Send the signal ${name} to job ${job_id}`, save: 'Send',
				inputs: [{ label: 'Payload', name: 'payload', placeholder: '{"euro": 30}' }],
				done: answer => (answer === 'ok' ? 'The job has the signal.' : 'The job no longer waits for it.'),
			});
		}
		case 'purge_queue': return button('Delete the records', {
			...action(n => `${count(n, 'record')} deleted.`), keep: 'Keep them',
			ask: `Delete the records of the lost jobs of ${queue}? Their ids are then gone.`,
		});
		case 'close_batch': return button('Close the batch', {
			...action('The batch is closed.'), keep: 'Leave it open',
			ask: 'Close the batch? After that, only its members can add jobs to it.',
		});
		// It can take minutes. If the original database also runs the jobs, they run twice.
		case 'adopt': return ['The owner of jobq can call ', h('code', null, 'jobq.adopt()'), ' if the jobs should run here.'];
		default: return null;
	}
}
