// @ts-check
// What a confirmation dialog must look up about an action: which SQL it runs, or which other jobs
// it cancels. Many screens offer the same actions, so this depends only on the call.

import { fetchIfAllowed, fetchRows, runsCommands } from './api.js';
import { code, faint } from './components.js';
import { h } from './dom.js';
import { formatCapped, pluralize } from './format.js';

/**
 * @typedef {{ job_id?: string, job_ids?: string[], name?: string }} Target
 * @typedef {{ sql: string, payload: string | null, truncated: boolean, jobs: number }} Command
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

/**
 * Lists the SQL and payloads that a call would run, unless the dashboard hides them.
 * @type {(call: string, target: Target) => Promise<unknown[]>}
 */
export async function commandList(call, { job_id, job_ids = job_id ? [job_id] : [], name }) {
	if (!STARTS.includes(call)) return [];
	const values = job_ids.length > 0 ? { job_ids: job_ids.slice(0, MAX_JOBS) } : { name };
	/** @type {Command[]} */
	const commands = (await fetchRows('commands', values)).rows;
	const unlisted = commands.reduce((left, { jobs }) => left - jobs, job_ids.length);
	const entries = commands.map(({ sql, payload, truncated, jobs }) =>
		h(
			'div',
			null,
			h('pre', { tabindex: '0' }, sql),
			job_ids.length > 1 && faint(pluralize(jobs, 'job'), payload && ' · '),
			payload && faint('Payload: ', code(payload)),
			truncated && h('p', null, 'This is too long to show in full.'),
		),
	);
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
		const { rows } = await fetchIfAllowed('descendants', { job_id: values.job_id });
		const { jobs = 0, more = false } = rows[0] ?? {};
		const others = `${formatCapped(jobs, more)} child job${jobs === 1 ? '' : 's'}`;
		if (jobs > 0) prompt = `Cancel job ${values.job_id} and ${others}?`;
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
		details: await commandList(mainCall, values),
	};
}
