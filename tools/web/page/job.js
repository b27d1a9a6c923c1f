// One job: why it waits, its children, what it has done and when, and its data.

import { button, copyButton } from './actions.js';
import { queueAddress } from './addresses.js';
import { call, callIfAllowed, who } from './api.js';
import { childPanel, childrenReason, liveChildren, moreChildren } from './children.js';
import { h } from './dom.js';
import { ABOUT, enqueued, fixButton, fixCommand, idsOf, skipButton } from './fixes.js';
import {
	clock,
	count,
	inFull,
	listed,
	moment,
	number,
	sentence,
	timeOfDay,
	when,
} from './format.js';
import { loadLayout } from './graph-layout.js';
import { graphPanel, hasGraph } from './graph.js';
import { FINISHED, STARTABLE, WAITING } from './jobs.js';
import {
	actions,
	badge,
	code,
	crumb,
	empty,
	faint,
	joined,
	panel,
	reason,
	state,
	title,
	toned,
} from './parts.js';
import { HIDDEN } from './secrets.js';
import { MOST_PARTS, timelinePanel } from './timeline.js';

// Other parts of the screen show what these reasons say.
const SHOWN_ELSEWHERE = [
	'attempts',
	'last_error',
	'unique_key',
	'counts',
	'last_dequeue',
	'dependencies',
];
const CALLS = {
	job: 'job',
	reasons: 'explain_job',
	timeline: 'timeline',
	children: 'children',
	log: 'job_log',
	graph: 'graph',
};
const MOST_ERRORS = 3;
const MOST_RESULTS = 20;
let revealed = null; // the job whose secrets are shown

// A text of a job, with a button in place of each hidden value.
function revealable(text, job) {
	if (revealed === job.id) return text;
	const act = () => {
		revealed = job.id;
	};
	const show = () => h('button', { type: 'button', class: 'reveal', act }, 'Show');
	return text.split(HIDDEN).map((part, i) => [i > 0 && show(), part]);
}

// The data of the screen with its secrets.
function unmasked(data) {
	const rows = key => [key, data[key].map(row => ({ ...row, ...row.unmasked }))];
	return { ...data, ...Object.fromEntries(Object.keys(CALLS).map(rows)) };
}

// Marks a text that has reached the length at which its statement truncates it.
const ellipsis = (row, column, limit) => ([...row.unmasked[column]].length === limit ? '…' : '');

const openNewJob = id => {
	location.hash = `#job/${id}`;
	return enqueued(id);
};

// The payload is text all the way, so the numbers in it stay as they are.
const payloadInput = job => ({
	label: 'Payload',
	hint: 'JSON',
	name: 'payload',
	value: job.unmasked.payload,
	required: true,
	rows: Math.min(20, Math.max(4, job.payload?.split('\n').length ?? 0)),
});

// The buttons for the job itself. If it blocks its group, its reason has the one that retries it.
function buttons(job, { at, reasons, children }) {
	const { id, queue, state: now } = job;
	const action = { queue, values: { queue, job_ids: [id] } };
	const waits = WAITING.includes(now);
	const retry = now === 'dead' &&
		!reasons.some(r => r.fix_function === 'unblock_group') && {
			...action,
			call: 'redrive',
			values: { ...action.values, outdated: job.outdated },
			ask: job.outdated ? `Job ${id} is outdated. Retry it anyway?` : null,
			about: 'It was cancelled, is past its expiration time, or was superseded by a newer job.',
			done: 'Job requeued.',
		};
	const live = liveChildren(children);
	const counted = live > 0 ? ` and ${number(live)} ${live === 1 ? 'child' : 'children'}` : '';
	const andChildren = moreChildren(children) ? ' and its children' : counted;
	return actions(
		retry && button('Retry', { ...retry, style: 'primary', icon: 'retry' }),
		FINISHED.includes(now) &&
			button('Run again', {
				call: 'rerun',
				queue,
				values: { job_id: id },
				icon: 'retry',
				done: openNewJob,
				ask: `Run job ${id} again?`,
				about: 'This enqueues a copy of the job, which starts from the beginning.',
				inputs:
					who.payloads && job.payload === null
						? [{ ...payloadInput(job), hint: 'JSON (the original was not retained)' }]
						: null,
			}),
		STARTABLE.includes(now) &&
			button('Run now', {
				...action,
				call: 'run_now',
				icon: 'play',
				ask: `Run job ${id} now?`,
				about: ABOUT.run_now,
				done: 'The job is now ready to run.',
			}),
		waits &&
			button('Reschedule', {
				call: 'alter_job',
				values: { job_id: id },
				queue,
				ask: `Reschedule job ${id}`,
				about:
					now === 'suspended'
						? 'This job is suspended, so you can only change its priority.'
						: job.group_key && 'A delayed job loses its position in its group.',
				yes: 'Save',
				done: 'Job rescheduled.',
				inputs: [
					now !== 'suspended' && {
						label: 'Not before',
						name: 'run_at',
						value: inFull(job.run_at ?? at),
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
		who.payloads &&
			(waits || now === 'dead') &&
			button('Edit payload', {
				call: 'alter_job',
				values: { job_id: id },
				queue,
				ask: `Edit the payload of job ${id}`,
				about: 'Saving overwrites the current payload.',
				yes: 'Save',
				done: 'Payload saved.',
				inputs: [payloadInput(job)],
				also: retry && { ...retry, label: 'Save and retry' },
			}),
		waits || now === 'active'
			? button(`Cancel job${andChildren}`, {
					...action,
					call: 'cancel',
					style: 'danger',
					icon: 'cancelled',
					ask: `Cancel job ${id}${andChildren}?`,
					about: ABOUT.cancel,
					no: 'Keep it',
					done:
						now === 'active' ? 'Cancellation requested.' : 'Job cancelled.',
				})
			: button('Delete', {
					...action,
					call: 'delete_jobs',
					style: 'danger',
					icon: 'trash',
					ask: `Delete job ${id}?`,
					about: ABOUT.delete,
					no: 'Keep it',
					done: 'Job deleted.',
				}),
	);
}

// The first row has the state and all that no button changes. Each other reason has a row of its
// own.
function why(job, { reasons, children }) {
	const ofChildren = childrenReason(job, children, reasons);
	const isOwn = r =>
		['redrive', 'run_now'].includes(r.fix_function) && idsOf(r.fix_arguments).join() === job.id;
	// The children's summary covers neither other dead dependencies nor uncounted children.
	const deadChildren = children.flatMap(c => c.dead ?? []).map(child => child.id);
	const isSummarized = r =>
		['dependency', 'stuck'].includes(r.kind) &&
		(r.fix_function !== 'redrive' || deadChildren.includes(idsOf(r.fix_arguments)[0]));
	const [first, ...rest] = reasons.filter(
		r => !SHOWN_ELSEWHERE.includes(r.kind) && !(ofChildren && isSummarized(r)),
	);
	const fixes = rest.filter(
		r => r.command || r.kind === 'indirect_dependency' || (r.fix_function && !isOwn(r)),
	);
	const facts = rest.filter(r => !fixes.includes(r) && !(isOwn(r) && r.kind === 'dead'));
	return [
		ofChildren ||
			(first &&
				reason(
					job.state,
					sentence(first.message),
					facts.map(r => [sentence(r.message), ' ']),
				)),
		fixes.map((r, i) =>
			reason(
				'warning',
				sentence(r.message),
				fixCommand(r),
				actions(
					fixButton(
						{ ...r, queue: r.queue ?? job.queue, key: job.group_key, job_id: job.id },
						i === 0 && !ofChildren ? 'primary' : '',
					),
					r.fix_function === 'unblock_group' && skipButton(job.queue, job.group_key),
				),
			),
		),
	];
}

function details(job, { at, timeline }) {
	const time = value =>
		value && [moment(value), ' ', h('span', { class: 'faint whole' }, when(value, at))];
	const worker = job.worker ?? timeline.findLast(part => part.kind === 'attempt')?.worker;
	const facts = {
		Queue: h('a', { class: 'link', href: queueAddress(job.queue) }, job.queue),
		Group:
			job.group_key &&
			h(
				'a',
				{
					class: 'link',
					href: queueAddress(job.queue, 'all', { group_key: job.group_key }),
				},
				job.group_key,
			),
		'Unique key': job.unique_key && code(revealable(job.unique_key, job)),
		Attempts: job.attempt !== null && `${job.attempt} of ${job.max_attempts} used`,
		Crashes: job.crashes > 0 && `${job.crashes} in a row`,
		Priority: job.priority !== null && String(job.priority),
		Cost: job.cost !== 1 && number(job.cost),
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
			job.progress && code([revealable(job.progress, job), ellipsis(job, 'progress', 1000)]),
	};
	return panel(
		{ heading: 'Details' },
		h(
			'dl',
			{ class: 'facts inside' },
			Object.entries(facts)
				.filter(([, value]) => value)
				.map(([label, value]) => [h('dt', null, label), h('dd', null, value)]),
		),
	);
}

// A column of JSON, with its names in another colour.
function jsonPanel(heading, column, job) {
	if (!job[column]) return null;
	const shown = job[column].replace(/^ +/gm, indent => indent.slice(indent.length / 2));
	const parts = shown.length > 20000 ? [shown] : shown.split(/("(?:[^"\\]|\\.)*":?)/);
	return panel(
		{ heading, aside: copyButton(job.unmasked[column]) },
		h(
			'pre',
			{ tabindex: '0' },
			parts.map((part, i) =>
				i % 2 && part.endsWith(':')
					? h('span', { class: 'member' }, revealable(part, job))
					: revealable(part, job),
			),
		),
	);
}

// The result of spawn() is a long list of ids.
const brief = text => text.replace(/^\[(\d+, \d+, \d+), [\d, ]{20,}\]?…?$/, '[$1, …]');

function stepResults(job, timeline) {
	const all = timeline.filter(part => part.result);
	const parts = all.slice(-MOST_RESULTS);
	const partial = all.length > parts.length || timeline.length === MOST_PARTS;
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
				parts.map(part =>
					h(
						'li',
						null,
						state(part.kind === 'step' ? 'completed' : 'suspended', part.name),
						code(revealable(brief(part.result + ellipsis(part, 'result', 120)), job)),
					),
				),
			),
		)
	);
}

// Attempts that have failed in the same way show their error once.
function errorPanels(job, timeline) {
	const errors = new Map();
	for (const attempt of timeline.filter(part => part.error).reverse())
		errors.set(attempt.error, [attempt, ...(errors.get(attempt.error) ?? [])]);
	return [...errors].slice(0, MOST_ERRORS).map(([error, attempts], i) => {
		const numbers = attempts.filter(a => a.attempt > 0).map(a => String(a.attempt));
		const which =
			numbers.length === 0
				? 'before a manual retry'
				: `${numbers.length > 1 ? 'in attempts' : 'in attempt'} ` +
					`${listed(numbers, 4)}`;
		const [first, ...lines] = error.split(/(?<=\n)/);
		return panel(
			{
				heading: ['Error', 'Earlier error', 'Older error'][i],
				about: joined(
					`${which}, at ${clock(attempts.at(-1).finished_at)}`,
					timeline.length === MOST_PARTS && 'recent attempts only',
					i === MOST_ERRORS - 1 && errors.size > MOST_ERRORS && 'older errors not shown',
				),
				aside: copyButton(error),
			},
			h(
				'pre',
				{ tabindex: '0' },
				toned('dead', revealable(first, job)),
				lines.map(line =>
					/^\s+(File "|at )/.test(line)
						? h('span', { class: 'frame' }, revealable(line, job))
						: revealable(line, job),
				),
			),
		);
	});
}

const LEVELS = {
	error: 'dead',
	fatal: 'dead',
	critical: 'dead',
	warn: 'warning',
	warning: 'warning',
};

function logPanel(job, lines) {
	const text = line =>
		['message', 'fields']
			.filter(column => line[column])
			.map(column => line[column] + ellipsis(line, column, 2000))
			.join(' ');
	const level = ({ level: word }) =>
		Object.hasOwn(LEVELS, word) ? toned(LEVELS[word], word) : faint(word);
	return (
		lines.length > 0 &&
		panel(
			{
				heading: 'Log',
				about: lines[0].more
					? `up to line ${number(lines.at(-1).line_no)}; later lines are not shown`
					: `${lines[0].line_no > 1 ? 'the last ' : ''}` +
						`${count(lines.length, 'line')}, all attempts`,
				aside: copyButton(
					lines.map(line => `${line.at} ${line.level ?? ''} ${text(line)}`).join('\n'),
				),
			},
			h(
				'ol',
				{ class: 'log', tabindex: '0' },
				lines.map(line =>
					h(
						'li',
						{ 'data-key': line.line_no },
						moment(
							line.at,
							timeOfDay(line.at) + new Date(line.at).toISOString().slice(19, 23),
						),
						level(line),
						h('span', null, revealable(text(line), job)),
					),
				),
			),
		)
	);
}

export default {
	title: 'Job',
	menu: 'overview',
	async load(job_id) {
		const answers = await Promise.all(
			Object.values(CALLS).map(name =>
				(name === 'job' ? call : callIfAllowed)(name, { job_id }),
			),
		);
		const data = Object.fromEntries(Object.keys(CALLS).map((key, i) => [key, answers[i].rows]));
		if (hasGraph(data.graph)) await loadLayout();
		return data;
	},
	draw(loaded, id) {
		const data = revealed === loaded.job[0]?.id ? unmasked(loaded) : loaded;
		const {
			at,
			job: [job],
			timeline,
			children,
			graph,
			log,
		} = data;
		if (!job) {
			return [
				title(at, `Job ${id}`),
				h(
					'section',
					{ class: 'panel' },
					empty(
						'search',
						'Job not found.',
						'It was deleted or is no longer retained, or you lack the read privilege.',
					),
				),
			];
		}
		return [
			title(
				at,
				[
					crumb(job.queue ?? 'no queue', queueAddress(job.queue)),
					job.name ?? `Job ${job.id}`,
				],
				[job.name && h('code', { class: 'quiet' }, job.id), badge(job.state)],
				buttons(job, data),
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
						why(job, data),
						childPanel(children),
					),
					graphPanel(job, graph),
					timelinePanel(job, data),
					errorPanels(job, timeline),
				),
				h(
					'div',
					{ class: 'stack' },
					details(job, data),
					who.payloads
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
