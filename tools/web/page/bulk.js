// Retrying, cancelling or deleting every job that matches a search.
//
// The page first collects the IDs, then asks for confirmation with the exact count, and then sends
// them in batches. Jobs that arrive later are therefore left alone, and a retried job that fails
// again is not retried twice. When a batch arrives, the server rechecks each job's state, and that
// it hasn't run since we collected the IDs. If there are other filters, we search again after the
// confirmation, and drop the jobs that stopped matching while the dialog was open.
//
// Cancelling is the exception. It applies to every confirmed job that is still unfinished, because
// a job that keeps running could otherwise never be cancelled.

import {
	actionButton,
	describeError,
	openDialog,
	showToast,
	waitForConfirmation,
} from './actions.js';
import { fetchRows, hasPrivilege, runsCommands, sendChange } from './api.js';
import { commandList, commandWarning } from './consequences.js';
import { escapeInvisible } from './dom.js';
import { cancelledMessage, CONFIRMATION_TEXT } from './fixes.js';
import { formatNumber, pluralize, sum } from './format.js';

const BATCH_SIZE = 500;
const LOCK_ERRORS = ['55P03', '40P01', '55000']; // timeout, deadlock, or a change during the wait
const WAITING = ['ready', 'delayed', 'pending', 'suspended'];
const UNFINISHED = [...WAITING, 'active'];

const byId = (id) => document.getElementById(id);

// Job IDs are compared as decimal strings, because they can be too large for a JavaScript number.
const oldestFirst = (a, b) => a.id.length - b.id.length || (a.id < b.id ? -1 : 1);

// Cancelling or deleting a job can unblock others, which might start before we reach their batch.
// To avoid that, process pending and suspended jobs first, and go newest first because of FIFO
// groups.
const isBlocked = (job) => ['pending', 'suspended'].includes(job.state);
const dependentsFirst = (a, b) => isBlocked(b) - isBlocked(a) || oldestFirst(b, a);

const OPERATIONS = {
	retry: {
		call: 'retry_jobs',
		verb: 'Retry',
		done: ({ jobs }) => `Retried ${pluralize(jobs, 'job')}.`,
		icon: 'retry',
		states: ['dead', 'delayed'],
		order: oldestFirst,
		rule:
			'because this applies only to jobs awaiting a retry and non-outdated dead jobs ' +
			'from the last 30 days',
		about: `They will run again as soon as possible. ${CONFIRMATION_TEXT.retry}`,
	},
	cancel: {
		call: 'cancel',
		verb: 'Cancel',
		done: cancelledMessage,
		icon: 'cancelled',
		style: 'danger',
		order: dependentsFirst,
		states: UNFINISHED,
		rule: 'because finished and dead jobs cannot be cancelled',
		about: CONFIRMATION_TEXT.cancel,
	},
	delete: {
		call: 'delete_jobs',
		verb: 'Delete',
		done: ({ jobs }) => `Deleted ${pluralize(jobs, 'job')}.`,
		icon: 'trash',
		style: 'danger',
		order: dependentsFirst,
		states: [...WAITING, 'dead', 'completed', 'cancelled', 'expired'],
		rule: 'because active jobs cannot be deleted',
		about: CONFIRMATION_TEXT.delete,
	},
};

// Yields the jobs that match any of these filters, a page at a time.
export async function* matchingJobs(filters, statement = 'list_jobs') {
	for (const filter of filters) {
		let start_after;
		do {
			const { rows } = await fetchRows(statement, { ...filter, start_after, bulk: true });
			start_after = rows.at(-1)?.next;
			yield rows.filter((row) => row.id);
		} while (start_after);
	}
}

// The states that an operation applies to within a selection.
const applicableStates = (operation, { state = 'all' }) =>
	operation.states.filter((one) =>
		state === 'unfinished' ? UNFINISHED.includes(one) : state === 'all' || one === state,
	);

function showText(...sentences) {
	byId('question-text').textContent = escapeInvisible(sentences.filter(Boolean).join(' '));
}

// Returns the reason why the operation must skip this job, or null if the job is eligible.
function skipReason(operation, job) {
	if (!job.queue) return 'because they no longer exist or you cannot read them';
	if (!hasPrivilege(job.queue, 'manage')) return 'because you lack the manage privilege';
	if (!operation.states.includes(job.state)) return operation.rule;
	if (operation !== OPERATIONS.retry) return null;
	if (job.failed_differently) return 'because the most recent failure had a different error';
	return job.retryable ? null : operation.rule;
}

// Returns a [value, count] pair for each distinct value.
function countDistinct(values) {
	const counts = new Map();
	for (const value of values) counts.set(value, (counts.get(value) ?? 0) + 1);
	return [...counts];
}

// Returns the IDs to change, in order, with the server's time when the search began, and tallies of
// their states and of the reasons for skipping the other jobs. Returns null if the user closes the
// dialog.
async function collectJobs(operation, selection, isOpen) {
	const jobs = new Map();
	byId('progress').removeAttribute('value');
	byId('progress').hidden = false;
	byId('yes').disabled = true;
	showText('Finding the matching jobs…');
	const as_of = (await fetchRows('queues')).rows[0]?.clock;
	for await (const page of selection.pages()) {
		if (!isOpen()) return null;
		for (const job of page)
			jobs.set(job.id, {
				id: job.id,
				state: job.state,
				isCommand: runsCommands(job.queue),
				reason: skipReason(operation, job),
			});
		showText(`Finding the matching jobs… ${formatNumber(jobs.size)} so far.`);
	}
	const chosen = [...jobs.values()].filter((job) => !job.reason).sort(operation.order);
	return {
		as_of,
		ids: chosen.map((job) => job.id),
		commandIds: chosen.filter((job) => job.isCommand).map((job) => job.id),
		states: countDistinct(chosen.map((job) => job.state)),
		skips: countDistinct([...jobs.values()].map((job) => job.reason).filter(Boolean)),
	};
}

async function confirmOperation(operation, selection, { ids, commandIds, states, skips }, isOpen) {
	const hasCommands = commandIds.length > 0;
	const commands = hasCommands ? await commandList(operation.call, { job_ids: commandIds }) : [];
	if (!isOpen()) return null;
	byId('details').replaceChildren(...commands);
	const none = ids.length === 0;
	const label = `${operation.verb} ${pluralize(ids.length, 'job')}`;
	byId('question-title').textContent = none
		? `No jobs to ${operation.verb.toLowerCase()}`
		: `${label}?`;
	showText(
		`Matching: ${selection.description}.`,
		!none &&
			`Affected: ${states.map(([state, n]) => `${formatNumber(n)} ${state}`).join(', ')}.`,
		!none && operation.about,
		hasCommands && commandWarning(operation.call),
		!none && selection.warning,
		...skips.map(([reason, n]) => `${pluralize(n, 'job')} will be skipped, ${reason}.`),
	);
	byId('progress').hidden = true;
	Object.assign(byId('yes'), { textContent: label, disabled: none });
	return waitForConfirmation();
}

// Returns how many jobs were changed, and how many of those are active and were only asked to stop.
// Returns null if a lock conflict rolled the batch back.
async function sendBatch(operation, values) {
	try {
		const result = await sendChange(operation.call, values);
		return operation === OPERATIONS.cancel ? result : { jobs: result, active: 0 };
	} catch (error) {
		if (LOCK_ERRORS.includes(error.code)) return null;
		throw error;
	}
}

// Sends batches until done, stopped by the user or interrupted by an error, and reports the result.
// After a lock conflict, the batch size shrinks to isolate the locked job, which is then skipped.
// `stale` is the number of confirmed jobs that were dropped because they no longer match.
async function applyInBatches(operation, selection, { ids, as_of, skips }, stale, isOpen) {
	const states = applicableStates(operation, selection);
	let size = BATCH_SIZE;
	let sent = 0;
	const changed = { jobs: 0, active: 0 };
	let failure = '';
	Object.assign(byId('progress'), { hidden: false, max: ids.length });
	try {
		while (sent < ids.length && isOpen()) {
			const job_ids = ids.slice(sent, sent + size);
			byId('progress').value = sent;
			showText(`${formatNumber(sent)} of ${pluralize(ids.length, 'job')} processed.`);
			const result = await sendBatch(operation, { job_ids, states, as_of });
			if (result === null && job_ids.length > 1) {
				size = Math.ceil(job_ids.length / 8);
				continue;
			}
			if (result !== null) size = Math.min(2 * size, BATCH_SIZE);
			changed.jobs += result?.jobs ?? 0;
			changed.active += result?.active ?? 0;
			sent += job_ids.length;
		}
	} catch (error) {
		failure = describeError(error, { call: operation.call, label: operation.verb });
	}
	const missed = stale + sent - changed.jobs;
	const skipped = sum(skips, ([, n]) => n) + missed;
	const outcome = [
		operation.done(changed),
		skipped > 0 && `Skipped ${pluralize(skipped, 'job')}.`,
		missed > 0 &&
			`Of those, ${formatNumber(missed)} ran or changed state in the meantime, ` +
				`or hit a lock or key conflict.`,
		sent < ids.length && `Stopped with ${pluralize(ids.length - sent, 'job')} left.`,
	];
	showToast(outcome.filter(Boolean).join(' '), failure);
}

// Collects the matching jobs, asks for confirmation and applies the operation. Returns true if any
// jobs may have changed.
async function perform(operation, selection) {
	const { verb, style } = operation;
	const prompt = `${verb} all matching jobs`;
	const isOpen = openDialog({ label: verb, prompt, style, cancelLabel: 'Close' });
	try {
		const found = await collectJobs(operation, selection, isOpen);
		if (!found || !(await confirmOperation(operation, selection, found, isOpen))) return false;
		byId('no').textContent = 'Stop';
		byId('no').focus();
		const searchAgain = !selection.stateOnly && operation !== OPERATIONS.cancel;
		const current = searchAgain ? await collectJobs(operation, selection, isOpen) : found;
		if (!current) return false;
		const confirmed = new Set(found.ids);
		const ids = current.ids.filter((id) => confirmed.has(id));
		const stale = confirmed.size - ids.length;
		await applyInBatches(operation, selection, { ...found, ids }, stale, isOpen);
		return true;
	} catch (error) {
		showToast('', describeError(error, { call: operation.call, label: verb }));
		return false;
	} finally {
		if (isOpen()) byId('question').close();
	}
}

// Returns the button for a bulk operation (retry, cancel or delete). A selection's properties are:
//
// - queues: the names of the queues it covers
// - state: the state that the jobs must still be in, or "unfinished" (default: "all")
// - stateOnly: true if a job's queue and state are all that it must match
// - description: a human-readable summary of the filters
// - warning: an optional sentence for the confirmation dialog
// - pages: a function that returns an async iterator over arrays of jobs. Each job has an id, a
//   queue, a state, a retryable flag, and optionally a failed_differently flag
export function bulkButton(
	name,
	selection,
	label = `${OPERATIONS[name].verb} all`,
	style = OPERATIONS[name].style,
) {
	const operation = OPERATIONS[name];
	const queue = selection.queues.find((one) => hasPrivilege(one, 'manage'));
	if (!queue || applicableStates(operation, selection).length === 0) return null;
	const { call, icon } = operation;
	return actionButton(label, {
		call,
		icon,
		style,
		queue,
		perform: () => perform(operation, selection),
	});
}

export const bulkButtons = (selection) =>
	Object.keys(OPERATIONS).map((name) => bulkButton(name, selection));
