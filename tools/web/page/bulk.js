// Retrying, cancelling or deleting every job that matches a search.
//
// The page first collects the IDs, then asks for confirmation with the exact count, and then sends
// them in batches. Jobs that arrive later are therefore left alone, and a retried job that fails
// again is not retried twice. The server rechecks each job's state when its batch arrives.

import { answered, button, explain, openDialog, say } from './actions.js';
import { call, change, hasPrivilege } from './api.js';
import { plain } from './dom.js';
import { ABOUT } from './fixes.js';
import { count, number } from './format.js';

const BATCH_SIZE = 500;
const WAITING = ['ready', 'delayed', 'pending', 'suspended'];

const byId = id => document.getElementById(id);

// Retries go oldest first, which preserves FIFO order. The others go newest first, because removing
// a job can release the jobs behind it, which could then start before their own batch arrives.
const OPERATIONS = {
	retry: {
		call: 'retry_jobs',
		verb: 'Retry',
		past: 'Retried',
		icon: 'retry',
		states: ['dead', 'delayed'],
		accepts: job => job.retryable,
		rule: 'Only jobs that are dead (and not outdated) or awaiting a retry can be retried.',
		about: 'They will run again as soon as possible.',
	},
	cancel: {
		call: 'cancel',
		verb: 'Cancel',
		past: 'Cancelled',
		icon: 'cancelled',
		style: 'danger',
		newestFirst: true,
		states: [...WAITING, 'active'],
		rule: 'Finished and dead jobs cannot be cancelled.',
		about: ABOUT.cancel,
	},
	delete: {
		call: 'delete_jobs',
		verb: 'Delete',
		past: 'Deleted',
		icon: 'trash',
		style: 'danger',
		newestFirst: true,
		states: [...WAITING, 'dead', 'completed', 'cancelled', 'expired'],
		rule: 'Active jobs cannot be deleted.',
		about: ABOUT.delete,
	},
};

// Yields the jobs that match any of these list_jobs filters, a page at a time.
export async function* matchingJobs(filters) {
	for (const filter of filters) {
		let start_after;
		do {
			const { rows } = await call('list_jobs', { ...filter, start_after, bulk: true });
			start_after = rows.at(-1)?.next;
			yield rows.filter(row => row.id);
		} while (start_after);
	}
}

// The states that an operation applies to within a selection.
const statesOf = (operation, { state = 'all' }) =>
	operation.states.filter(one => state === 'all' || one === state);

function showText(...sentences) {
	byId('question-text').textContent = plain(sentences.filter(Boolean).join(' '));
}

// Returns the IDs to change, in order, and the numbers of jobs that are in the wrong state or in a
// queue that the role does not manage. Returns null if the user closes the dialog.
async function collect(operation, selection, isOpen) {
	const jobs = new Map();
	byId('progress').removeAttribute('value');
	byId('progress').hidden = false;
	byId('yes').disabled = true;
	showText('Finding the matching jobs…');
	for await (const page of selection.pages()) {
		if (!isOpen()) return null;
		for (const { id, queue, state, retryable } of page)
			jobs.set(id, { id, queue, state, retryable });
		showText(`Finding the matching jobs… ${number(jobs.size)} so far.`);
	}
	const accepts = operation.accepts ?? (job => operation.states.includes(job.state));
	const managed = [...jobs.values()].filter(job => hasPrivilege(job.queue, 'manage'));
	const ids = BigInt64Array.from(managed.filter(accepts), job => BigInt(job.id)).sort();
	return {
		ids: operation.newestFirst ? ids.reverse() : ids,
		ineligible: managed.length - ids.length,
		forbidden: jobs.size - managed.length,
	};
}

function confirm(operation, selection, { ids, ineligible, forbidden }) {
	const none = ids.length === 0;
	const label = `${operation.verb} ${count(ids.length, 'job')}`;
	byId('question-title').textContent = none
		? `No jobs to ${operation.verb.toLowerCase()}`
		: `${label}?`;
	showText(
		`Matching: ${selection.description}.`,
		!none && operation.about,
		ineligible > 0 && `${count(ineligible, 'job')} will be skipped. ${operation.rule}`,
		forbidden > 0 &&
			`${count(forbidden, 'job')} will be skipped because you lack the manage privilege.`,
	);
	byId('progress').hidden = true;
	Object.assign(byId('yes'), { textContent: label, disabled: none });
	return answered();
}

// Sends the batches until the user stops or one fails, and reports the outcome.
async function apply(operation, selection, { ids, ineligible, forbidden }, isOpen) {
	const states = statesOf(operation, selection);
	let sent = 0;
	let changed = 0;
	let failure = '';
	Object.assign(byId('progress'), { hidden: false, max: ids.length });
	byId('no').textContent = 'Stop';
	byId('no').focus();
	byId('yes').disabled = true;
	try {
		while (sent < ids.length && isOpen()) {
			const job_ids = Array.from(ids.subarray(sent, sent + BATCH_SIZE), String);
			byId('progress').value = sent;
			showText(`${number(sent)} of ${count(ids.length, 'job')} processed.`);
			changed += await change(operation.call, { job_ids, states });
			sent += job_ids.length;
		}
	} catch (error) {
		failure = explain(error, { call: operation.call, label: operation.verb });
	}
	const skipped = ineligible + forbidden + sent - changed;
	const outcome = [
		`${operation.past} ${count(changed, 'job')}.`,
		skipped > 0 && `Skipped ${count(skipped, 'job')}.`,
		sent > changed &&
			`Of those, ${number(sent - changed)} had changed state or had a lock or key conflict.`,
		sent < ids.length && `Stopped with ${count(ids.length - sent, 'job')} left.`,
	];
	say(outcome.filter(Boolean).join(' '), failure);
}

// Returns true if jobs may have changed.
async function perform(operation, selection) {
	const { verb, style } = operation;
	const ask = `${verb} all matching jobs`;
	const isOpen = openDialog({ label: verb, ask, style, no: 'Close' });
	try {
		const found = await collect(operation, selection, isOpen);
		if (!found || !(await confirm(operation, selection, found))) return false;
		await apply(operation, selection, found, isOpen);
		return true;
	} catch (error) {
		say('', explain(error, { call: operation.call, label: verb }));
		return false;
	} finally {
		if (isOpen()) byId('question').close();
	}
}

// Makes the button for an operation: retry, cancel or delete. A selection has:
//	queues		the names of the queues that it covers
//	state		the state that its jobs must still be in, by default "all"
//	description	its filters, in words
//	pages		a function that returns an async iterator over arrays of jobs. Each job has an id,
//			a queue, a state and a retryable flag
export function bulkButton(name, selection, label = `${OPERATIONS[name].verb} all`) {
	const operation = OPERATIONS[name];
	const queue = selection.queues.find(one => hasPrivilege(one, 'manage'));
	if (!queue || statesOf(operation, selection).length === 0) return null;
	const { call, icon, style } = operation;
	return button(label, {
		call,
		icon,
		style,
		queue,
		perform: () => perform(operation, selection),
	});
}

export const bulkButtons = selection =>
	Object.keys(OPERATIONS).map(name => bulkButton(name, selection));
