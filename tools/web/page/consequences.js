// @ts-check
// What a confirmation dialog must look up about an action: which SQL it runs, or which other jobs
// it cancels. Many screens offer the same actions, so this depends only on the call.

import { fetchRows, runsCommands } from './api.js';
import { code, faint } from './components.js';
import { h } from './dom.js';
import { formatCapped, pluralize } from './format.js';

/**
 * @typedef {{ job_id?: string, job_ids?: string[], name?: string }} Target
 * @typedef {{ sql: string, payload: string | null }} Texts
 * @typedef {Texts & { truncated: boolean, jobs: number, unmasked: Texts }} Command
 * @typedef {Record<string, any>} Action As described at actionButton().
 */

const RETRIES = ['retry_job', 'retry_jobs', 'redrive'];
const STARTS = [...RETRIES, 'rerun', 'run_schedule', 'run_job_now', 'run_now'];
const MAX_JOBS = 1000; // to look up

/**
 * Returns what a call means for a SQL command that has committed part of its work, if anything.
 * @type {(call: string) => string}
 */
export function commandWarning(call) {
	if (RETRIES.includes(call))
		return 'A SQL command starts from the top, and repeats whatever it has already committed.';
	return call.startsWith('cancel') ? 'Whatever a SQL command has already committed stays.' : '';
}

/** @type {(command: Command, showsCount: boolean, omitsPayload: boolean) => Element} */
function commandEntry(command, showsCount, omitsPayload) {
	const { sql, truncated, jobs, unmasked } = command;
	const payload = !omitsPayload && command.payload;
	const onAction = () =>
		entry.replaceWith(commandEntry({ ...command, ...unmasked }, showsCount, omitsPayload));
	const isMasked = sql !== unmasked.sql || (payload && payload !== unmasked.payload);
	const entry = h(
		'div',
		null,
		h('pre', { tabindex: '0' }, sql),
		showsCount && faint(pluralize(jobs, 'job'), payload && ' · '),
		payload && faint('Payload: ', code(payload)),
		isMasked && [' ', h('button', { type: 'button', class: 'reveal', onAction }, 'Show')],
		truncated && h('p', null, 'This is too long to show in full.'),
	);
	return entry;
}

/**
 * Lists the SQL and payloads that a call would run, unless the dashboard hides them. `edits` means
 * that the dialog has a field for the payload.
 * @type {(call: string, target: Target, edits?: boolean) => Promise<unknown[]>}
 */
export async function commandList(
	call,
	{ job_id, job_ids = job_id ? [job_id] : [], name },
	edits = false,
) {
	if (!STARTS.includes(call)) return [];
	const values = job_ids.length > 0 ? { job_ids: job_ids.slice(0, MAX_JOBS) } : { name };
	/** @type {Command[]} */
	const commands = (await fetchRows('commands', values)).rows;
	const unlisted = commands.reduce((left, { jobs }) => left - jobs, job_ids.length);
	const entries = commands.map((command) => commandEntry(command, job_ids.length > 1, edits));
	return entries.length > 0 && unlisted > 0
		? [...entries, h('p', null, `And ${pluralize(unlisted, 'more job')}.`)]
		: entries;
}

/**
 * Returns the action with its consequences added. A retry of a SQL command gains a prompt.
 * @type {(action: Action) => Promise<Action>}
 */
export async function withConsequences(action) {
	const { call, queue, values, label } = action;
	let { prompt } = action;
	if (call === 'cancel_job') {
		// The count fails if the role cannot read one of them, which must not prevent the cancel.
		const { rows } = await fetchRows('descendants', values).catch(() => ({ rows: [{}] }));
		const { jobs, more } = rows[0];
		const counted = jobs > 0 && `${formatCapped(jobs, more)} child job${jobs === 1 ? '' : 's'}`;
		if (jobs !== 0) prompt = `Cancel job ${values.job_id} and ${counted || 'any child jobs'}?`;
	}
	if (!runsCommands(queue)) return { ...action, prompt };
	// "Edit payload" offers a retry as its alternative.
	const mainCall = action.alternatives?.[0]?.call ?? call;
	return {
		...action,
		prompt:
			prompt ||
			(RETRIES.includes(call) && `${label}${values.job_id ? ` job ${values.job_id}` : ''}?`),
		about: [prompt && action.about, ' ', commandWarning(mainCall)],
		details: await commandList(mainCall, values, Boolean(action.inputs)),
	};
}
