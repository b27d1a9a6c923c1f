// The job detail screen: why the job is waiting, and its children, timeline, data and log.

import { copyButton } from './actions.js';
import { queueUrl } from './urls.js';
import {
	fetchIfAllowed,
	fetchRows,
	hasPrivilege,
	isActionAvailable,
	runsCommands,
	session,
} from './api.js';
import { childPanel, childrenToRetry } from './children.js';
import { commandPanel, commandScheduleLink } from './commands.js';
import { h } from './dom.js';
import { fixButton, fixCommand, parseJobIds, skipButton } from './fixes.js';
import {
	formatList,
	formatNumber,
	formatTime,
	pluralize,
	relativeTime,
	renderMessage,
	timeElement,
	timeOfDay,
} from './format.js';
import { loadLayout } from './graph-layout.js';
import { graphPanel, hasGraph } from './graph.js';
import { jobButtons, seenFinished } from './job-actions.js';
import {
	badge,
	breadcrumb,
	buttonGroup,
	code,
	colored,
	emptyState,
	factList,
	faint,
	joinWithDots,
	pageHeader,
	panel,
	reasonRow,
	stateLabel,
} from './components.js';
import { isRevealed, withRevealButtons } from './reveal.js';
import { MAX_TIMELINE_ENTRIES, timelinePanel } from './timeline.js';

// Kinds of explain_job() rows that we hide because the screen shows that information elsewhere.
const SHOWN_ELSEWHERE = [
	'attempts',
	'last_error',
	'unique_key',
	'counts',
	'last_dequeue',
	'dependencies',
	'batch',
];
// Kinds that get a row of their own even if they have no fix.
const WARNINGS = ['indirect_dependency', 'stuck', 'saved_failure', 'dead_child', 'dead_children'];
const ENDPOINTS = {
	job: 'job',
	reasons: 'explain_job',
	timeline: 'timeline',
	children: 'children',
	log: 'job_log',
	graph: 'graph',
};
const MAX_ERRORS = 3;
const MAX_RESULTS = 20;

// Returns a copy of the screen's data with the secrets unmasked.
function unmasked(data) {
	const rows = (key) => [key, data[key].map((row) => ({ ...row, ...row.unmasked }))];
	return { ...data, ...Object.fromEntries(Object.keys(ENDPOINTS).map(rows)) };
}

// Returns an ellipsis if a value is at the query's length limit, and so was probably truncated.
const ellipsis = (row, column, limit) => ([...row.unmasked[column]].length === limit ? '…' : '');

// Renders the explain_job() output. The first row combines the job's state with the informational
// messages, and each actionable message gets a row of its own.
function explanationRows(job, { reasons, children }) {
	const style = childrenToRetry(children, reasons).size > 0 ? '' : 'primary';
	const target = (r) => ({
		...r,
		queue: r.queue ?? job.queue,
		key: job.group_key,
		job_id: job.id,
		job: r.blocking_job === job.id ? { job_id: job.id, seen: seenFinished(job) } : undefined,
	});
	const targetsThisJob = (r) =>
		['redrive', 'run_now'].includes(r.fix_function) &&
		parseJobIds(r.fix_arguments).join() === job.id;
	const [first, ...rest] = reasons.filter((r) => !SHOWN_ELSEWHERE.includes(r.kind));
	const fixes = rest.filter(
		(r) => r.command || WARNINGS.includes(r.kind) || (r.fix_function && !targetsThisJob(r)),
	);
	const facts = rest.filter(
		(r) => !fixes.includes(r) && !(targetsThisJob(r) && r.kind === 'dead'),
	);
	// The server's advice names SQL functions, which the role may not be allowed to call.
	const mayRun = hasPrivilege(job.queue, 'manage') && isActionAvailable('run_job_now', job.queue);
	const stuckAdvice = mayRun
		? 'You can run this job anyway, or cancel it if it is no longer needed.'
		: `Someone who manages ${job.queue} can run this job anyway, or cancel it.`;
	return [
		first &&
			reasonRow(
				job.state,
				renderMessage(first.message),
				facts.map((r) => [renderMessage(r.message), ' ']),
			),
		fixes.map((r, i) =>
			reasonRow(
				'warning',
				r.kind === 'stuck' ? stuckAdvice : renderMessage(r.message),
				fixCommand(r),
				buttonGroup(
					fixButton(target(r), i === 0 ? style : ''),
					r.fix_function === 'unblock_group' && skipButton(target(r)),
				),
			),
		),
	];
}

function detailsPanel(job, { at, timeline }) {
	const time = (value) =>
		value && [
			timeElement(value),
			' ',
			h('span', { class: 'faint whole' }, relativeTime(value, at)),
		];
	const worker = job.worker ?? timeline.findLast((part) => part.kind === 'attempt')?.worker;
	const facts = {
		Queue: h('a', { class: 'link', href: queueUrl(job.queue) }, job.queue),
		Group:
			job.group_key &&
			h(
				'a',
				{
					class: 'link',
					href: queueUrl(job.queue, 'all', { group_key: job.group_key }),
				},
				job.group_key,
			),
		'Unique key': job.unique_key && code(withRevealButtons(job.unique_key, job)),
		Round: job.round > 1 && formatNumber(job.round),
		Attempts: job.attempt !== null && `${job.attempt} of ${job.max_attempts} used`,
		Crashes: job.crashes > 0 && `${job.crashes} in a row`,
		Priority: job.priority !== null && String(job.priority),
		Cost: job.cost !== 1 && formatNumber(job.cost),
		Enqueued: time(job.enqueued_at),
		[job.state === 'suspended' ? 'Times out' : 'Starts']: time(job.run_at),
		Started: time(job.started_at),
		Finished: time(job.finished_at),
		[job.state === 'active' ? 'Worker' : 'Last worker']:
			worker && h('a', { class: 'link', href: '#workers' }, worker),
		'Lease expires': time(job.lease_expires_at),
		Deadline: time(job.deadline_at),
		Expires: time(job.expires_at),
		Progress:
			job.progress &&
			!job.notice &&
			code([withRevealButtons(job.progress, job), ellipsis(job, 'progress', 1000)]),
	};
	return panel({ heading: 'Details' }, factList(facts));
}

// Shows a job's SQL command. A scheduled run has none until it starts.
function jobCommandPanel(job) {
	const text = (column) =>
		job[column] && code([withRevealButtons(job[column], job), ellipsis(job, column, 1000)]);
	const schedule = commandScheduleLink(job.queue);
	return commandPanel(job, job.sql && withRevealButtons(job.sql, job), {
		Schedule: schedule && [
			schedule,
			job.state !== 'active' && faint(' (each attempt runs the schedule’s latest SQL)'),
		],
		'Latest notice': text('notice'),
		Warnings: job.warnings > 0 && [
			badge('warning', formatNumber(job.warnings)),
			' ',
			text('warning'),
		],
	});
}

// Shows one of the job's JSON columns, with syntax highlighting for object keys.
function jsonPanel(heading, column, job) {
	if (!job[column]) return null;
	const shown = job[column].replace(/^ +/gm, (indent) => indent.slice(indent.length / 2));
	const parts = shown.length > 20000 ? [shown] : shown.split(/("(?:[^"\\]|\\.)*":?)/);
	return panel(
		{ heading, aside: copyButton(job.unmasked[column]) },
		h(
			'pre',
			{ tabindex: '0' },
			parts.map((part, i) =>
				i % 2 && part.endsWith(':')
					? h('span', { class: 'member' }, withRevealButtons(part, job))
					: withRevealButtons(part, job),
			),
		),
	);
}

// Shortens long ID arrays, such as the result of spawn().
const abbreviateIds = (text) => text.replace(/^\[(\d+, \d+, \d+), [\d, ]{20,}\]?…?$/, '[$1, …]');

function stepResult(job, part) {
	const [label, text] = part.message
		? [stateLabel('dead', `${part.name} failed`), part.message + ellipsis(part, 'message', 600)]
		: [
				stateLabel(part.state === 'completed' ? 'completed' : 'suspended', part.name),
				abbreviateIds(part.result + ellipsis(part, 'result', 120)),
			];
	return h('li', null, label, code(withRevealButtons(text, job)));
}

function stepResults(job, timeline) {
	const all = timeline.filter((part) => part.result || part.message);
	const parts = all.slice(-MAX_RESULTS);
	const partial = all.length > parts.length || timeline.length === MAX_TIMELINE_ENTRIES;
	return (
		parts.length > 0 &&
		panel(
			{
				heading: 'Results so far',
				about: `from steps and signals${partial ? ` (last ${parts.length})` : ''}`,
			},
			h(
				'ul',
				{ class: 'results' },
				parts.map((part) => stepResult(job, part)),
			),
		)
	);
}

// Returns a panel for each distinct error, newest first. Attempts with the same error share a
// panel.
function errorPanels(job, timeline) {
	const errors = new Map();
	for (const attempt of timeline.filter((part) => part.error).reverse())
		errors.set(attempt.error, [attempt, ...(errors.get(attempt.error) ?? [])]);
	return [...errors].slice(0, MAX_ERRORS).map(([error, attempts], i) => {
		const numbers = attempts.filter((a) => a.attempt > 0).map((a) => String(a.attempt));
		const which =
			numbers.length === 0
				? 'before a manual retry'
				: `${numbers.length > 1 ? 'in attempts' : 'in attempt'} ` +
					`${formatList(numbers, 4)}`;
		// A command's message is on the second line, so highlight both.
		const [first] = /^(?:SQL command failed .*\n)?[^\n]*\n?/.exec(error);
		const lines = error.slice(first.length).split(/(?<=\n)/);
		const cancelled = attempts.every((a) => a.state === 'cancelled');
		return panel(
			{
				heading: cancelled
					? 'Cancellation message'
					: ['Error', 'Earlier error', 'Older error'][i],
				about: joinWithDots(
					`${which}, at ${formatTime(attempts.at(-1).finished_at)}`,
					timeline.length === MAX_TIMELINE_ENTRIES && 'recent attempts only',
					i === MAX_ERRORS - 1 && errors.size > MAX_ERRORS && 'older errors not shown',
				),
				aside: copyButton(error),
			},
			h(
				'pre',
				{ tabindex: '0' },
				colored(cancelled ? 'cancelled' : 'dead', withRevealButtons(first, job)),
				lines.map((line) =>
					/^\s+(File "|at )/.test(line)
						? h('span', { class: 'frame' }, withRevealButtons(line, job))
						: withRevealButtons(line, job),
				),
			),
		);
	});
}

const LOG_LEVEL_TONES = {
	error: 'dead',
	fatal: 'dead',
	critical: 'dead',
	warn: 'warning',
	warning: 'warning',
};

function logPanel(job, lines) {
	const text = (line) =>
		['message', 'fields']
			.filter((column) => line[column])
			.map((column) => line[column] + ellipsis(line, column, 2000))
			.join(' ');
	const level = ({ level: word }) =>
		Object.hasOwn(LOG_LEVEL_TONES, word) ? colored(LOG_LEVEL_TONES[word], word) : faint(word);
	return (
		lines.length > 0 &&
		panel(
			{
				heading: job.role ? 'Notices' : 'Log',
				about: lines[0].more
					? `up to line ${formatNumber(lines.at(-1).line_no)}; later lines are not shown`
					: `${lines[0].line_no > 1 ? 'the last ' : ''}` +
						`${pluralize(lines.length, 'line')} across all attempts`,
				aside: copyButton(
					lines.map((line) => `${line.at} ${line.level ?? ''} ${text(line)}`).join('\n'),
				),
			},
			h(
				'ol',
				{ class: 'log', tabindex: '0' },
				lines.map((line) =>
					h(
						'li',
						{ 'data-key': line.line_no },
						timeElement(
							line.at,
							timeOfDay(line.at) + new Date(line.at).toISOString().slice(19, 23),
						),
						level(line),
						h('span', null, withRevealButtons(text(line), job)),
					),
				),
			),
		)
	);
}

export const jobNotFound = (at, id) => [
	pageHeader(at, `Job ${id}`),
	h(
		'section',
		{ class: 'panel' },
		emptyState(
			'search',
			'Job not found.',
			'It was deleted or is no longer retained, or you lack the read privilege.',
		),
	),
];

export default {
	title: 'Job',
	menu: 'overview',
	async load(job_id) {
		const answers = await Promise.all(
			Object.values(ENDPOINTS).map((name) =>
				(name === 'job' ? fetchRows : fetchIfAllowed)(name, { job_id }),
			),
		);
		const data = Object.fromEntries(
			Object.keys(ENDPOINTS).map((key, i) => [key, answers[i].rows]),
		);
		if (hasGraph(data.graph)) await loadLayout();
		return data;
	},
	draw(loaded, id) {
		const data = isRevealed(loaded.job[0]) ? unmasked(loaded) : loaded;
		const {
			at,
			job: [job],
			timeline,
			graph,
			log,
		} = data;
		if (!job) return jobNotFound(at, id);
		return [
			pageHeader(
				at,
				[
					breadcrumb(job.queue ?? 'no queue', queueUrl(job.queue)),
					job.name ?? `Job ${job.id}`,
				],
				[job.name && h('code', { class: 'quiet' }, job.id), badge(job.state)],
				jobButtons(job, data),
			),
			h(
				'div',
				{ class: 'columns with-side', 'data-key': 'columns' },
				h(
					'div',
					{ class: 'stack' },
					h(
						'section',
						{ class: 'panel', 'data-key': 'why' },
						explanationRows(job, data),
						childPanel(job, data),
					),
					(job.role || runsCommands(job.queue)) && jobCommandPanel(job),
					graphPanel(job, graph),
					timelinePanel(job, data),
					errorPanels(job, timeline),
				),
				h(
					'div',
					{ class: 'stack' },
					detailsPanel(job, data),
					session.payloads
						? jsonPanel('Payload', 'payload', job)
						: panel({ heading: 'Payload', about: 'Payloads are hidden.' }),
					job.headers !== '{}' && jsonPanel('Headers', 'headers', job),
					jsonPanel('Result', 'result', job),
					stepResults(job, timeline),
				),
			),
			logPanel(job, log),
		];
	},
};
