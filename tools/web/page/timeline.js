// The job timeline, which shows attempts, steps, waits and child jobs on a shared time axis. All
// times in this file are in seconds.

import { countUnfinishedChildren, hasMoreChildren, MAX_CHILDREN } from './children.js';
import { h } from './dom.js';
import {
	epochSeconds,
	formatCapped,
	formatElapsed,
	formatMinute,
	formatNumber,
	formatTime,
	formatTimestamp,
	pluralize,
	sum,
	timeOfDay,
} from './format.js';
import {
	emptyState,
	faint,
	icon,
	jobLink,
	jobName,
	joinWithDots,
	panel,
	screenReaderOnly,
	stateIcon,
} from './components.js';

const TICK_SECONDS = [
	1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1800, 3600, 7200, 21600, 43200, 86400,
];
export const MAX_TIMELINE_ENTRIES = 200; // the LIMIT in the "timeline" statement
const MAX_DEAD_CHILDREN = 5;
const SIMULTANEOUS_SECONDS = 0.01; // steps that finish this close together may have run in parallel

// Builds the time axis. Its x() function maps a time to a horizontal position, in percent.
function makeAxis(start, end, ended) {
	const width = Math.max(end - start, 0.001);
	const step =
		TICK_SECONDS.find((s) => width / s <= (s < 60 ? 6 : 9)) ??
		86400 * Math.ceil(width / 86400 / 7);
	const x = (time) => 1 + 96.5 * Math.min(Math.max((time - start) / width, 0), 1);
	const first = Math.ceil(start / step) * step;
	const ticks = Array.from({ length: 10 }, (_, i) => first + i * step).filter(
		(time) => x(time) < 90,
	);
	const label = (time) =>
		step >= 86400
			? formatTimestamp(time * 1000).slice(5, 10)
			: timeOfDay(time * 1000).slice(0, step < 60 ? 8 : 5);
	// On phones, show every other tick label, and skip any that would overlap the final label.
	const onPhone = (i) => i % 2 === 1 && x(ticks[i]) < 82;
	return { x, end, ticks, label, onPhone, ended };
}

const labelFits = ({ x }, from, to, text) => x(to) - x(from) > text.length * 1.15 + 3;

// Draws a bar, which is solid for time spent running and outlined for time spent waiting.
function bar({ x }, style, from, to, text) {
	const width = Math.max(x(to) - x(from), 0.45);
	const [, tone] = style.split(' ');
	return [
		h('rect', { class: style, x: `${x(from)}%`, width: `${width}%`, y: 7, height: 16, rx: 2 }),
		text &&
			labelFits({ x }, from, to, text) &&
			h('text', { class: `within wide ${tone}`, x: `${x(from)}%`, dx: 7, y: '50%' }, text),
	];
}

// Places a label on whichever side of a bar has more space, or omits it if there is too little.
function annotation({ x }, from, to, text) {
	const before = x(from) > 100 - x(to);
	const maxChars = Math.floor((before ? x(from) : 100 - x(to)) * 0.85) - 2;
	return (
		text &&
		maxChars > 8 &&
		h(
			'text',
			{
				class: `note wide ${before ? 'before' : ''}`,
				x: `${x(before ? from : to)}%`,
				dx: before ? -8 : 10,
				y: '50%',
			},
			h('title', null, text),
			text.length > maxChars ? `${text.slice(0, maxChars - 1)}…` : text,
		)
	);
}

function row(axis, { level = 0, label, state, from, to, tall, duration }, ...marks) {
	const line = (style, time) =>
		h('line', { class: style, x1: `${axis.x(time)}%`, x2: `${axis.x(time)}%`, y2: '100%' });
	return h(
		'li',
		{ class: `span ${level === 0 ? 'first' : ''}` },
		h('span', { class: `label level-${level}` }, label, screenReaderOnly(`, ${state}`)),
		h('span', { class: 'num' }, duration ?? formatElapsed(to - from)),
		h(
			'svg',
			{ class: `track ${tall ? 'tall' : ''}` },
			axis.ticks.map((time) => line('rule', time)),
			line(axis.ended ? 'rule' : 'now', axis.end),
			marks,
		),
	);
}

const firstLine = (text) => text?.split('\n')[0];

// Returns the intervals within an attempt when the job wasn't running on a worker.
function waitIntervals(attempt, parts, job, childSpan) {
	const own = parts.filter((part) => part.kind !== 'attempt' && part.attempt === attempt.attempt);
	const pauses = own
		.filter((part) => part.kind === 'wait' && part.to > part.from)
		.map(({ from, to }) => ({ from, to, tone: 'suspended', text: 'suspended' }));
	const runs = [
		...own.filter((part) => part.kind === 'step').map((part) => part.from),
		epochSeconds(job.started_at),
	];
	// If the job ran again after its children finished, assume that it was waiting for them.
	const resumed =
		childSpan &&
		!hasMoreChildren(childSpan.children) &&
		childSpan.from >= attempt.from &&
		runs.find((time) => time >= childSpan.to && time <= attempt.to);
	if (resumed)
		pauses.push({
			from: childSpan.from,
			to: resumed,
			tone: 'suspended',
			text: 'waited for child jobs',
		});
	if (
		!attempt.finished_at &&
		attempt.state !== 'active' &&
		own.every((part) => part.finished_at)
	) {
		const from = Math.max(attempt.from, ...own.map((part) => part.to));
		pauses.push({
			from,
			to: attempt.to,
			tone: attempt.state,
			text: attempt.state + (childSpan?.live ? ': waiting for child jobs' : ''),
		});
	}
	return pauses;
}

function attemptRow(axis, attempt, parts, job, childSpan) {
	const { from, to, state } = attempt;
	const failed = state === 'failed';
	const next =
		parts.find((part) => part.kind === 'attempt' && part.attempt > attempt.attempt)?.from ??
		(job.finished_at ? to : axis.end);
	const tone = failed
		? next === to && job.state === 'dead'
			? 'dead'
			: 'warning'
		: attempt.finished_at
			? state
			: 'active';
	const label = [
		failed ? icon('failed', tone) : stateIcon(state),
		h('b', null, attempt.attempt > 0 ? `Attempt ${attempt.attempt}` : 'Earlier attempt'),
		attempt.worker && faint(`on ${attempt.worker}`),
	];
	return row(
		axis,
		{ label, state, from, to },
		failed && next > to && bar(axis, 'wait delayed', to, next),
		bar(axis, `run ${tone}`, from, to),
		waitIntervals(attempt, parts, job, childSpan).map((pause) =>
			bar(axis, `wait ${pause.tone}`, pause.from, pause.to, pause.text),
		),
		failed &&
			annotation(
				axis,
				from,
				next,
				attempt.error ? `failed: ${firstLine(attempt.error)}` : 'failed',
			),
	);
}

// The server only learns when a step finishes, and assumes that it started when the previous step
// finished. That's wrong for parallel steps, so we show such a duration as an offset.
const followsStep = (part, parts) =>
	part.kind === 'step' &&
	parts.some((p) => p !== part && p.kind === 'step' && p.finished_at === part.started_at);

function stepOrWaitRow(axis, part, parts) {
	const { kind, name, state, from, to, finished_at, result, message } = part;
	const wait = kind !== 'step';
	const tone = { failed: 'dead', started: 'suspended' }[state] ?? 'completed';
	const offset =
		to - from < SIMULTANEOUS_SECONDS ? faint('unknown') : `+${formatElapsed(to - from)}`;
	const text = {
		signal: `signal received at ${finished_at && formatTime(finished_at)}`,
		timeout: 'timed out',
		waiting: finished_at ? 'no longer waiting' : 'waiting for this signal',
		kept: 'signal not yet consumed',
		started: 'its child jobs have not finished',
		failed: message ? `failed: ${firstLine(message)}` : 'failed',
	}[state];
	const within = wait && (!finished_at || labelFits(axis, from, to, text));
	return row(
		axis,
		{
			level: 1,
			label: [stateIcon(wait ? 'suspended' : tone), jobName(name)],
			state: state === 'waiting' && finished_at ? text : state,
			from,
			to,
			duration: followsStep(part, parts) ? offset : null,
		},
		bar(axis, wait ? 'wait suspended' : `run ${tone}`, from, to, within && text),
		annotation(axis, from, to, finished_at && !within && (text ?? result)),
	);
}

// Returns the span from when the first child was enqueued until the last one finished (or until
// now, if some are unfinished). Returns null if the enqueue times are unknown.
function childJobSpan(children, now) {
	const created = children.filter((c) => c.enqueued_at).map((c) => epochSeconds(c.enqueued_at));
	const live = countUnfinishedChildren(children) > 0;
	const ends = children.filter((c) => c.finished_at).map((c) => c.finished_at);
	return created.length > 0
		? {
				from: Math.min(...created),
				to: live ? now : Math.max(...created, ...ends),
				live,
				children,
			}
		: null;
}

// Draws a histogram of the children's finish times, with unsuccessful jobs stacked on completed
// ones.
function childHistogram(axis, { from, to, children }) {
	const n = Math.max(1, Math.round((axis.x(to) - axis.x(from)) / 1.4));
	const width = Math.max((axis.x(to) - axis.x(from)) / n, 0.6);
	const counts = Array.from({ length: n }, () => [0, 0]);
	for (const c of children) {
		for (const [time, jobs] of c.ends ?? [])
			counts[
				Math.min(Math.max(Math.floor((n * (time - from)) / (to - from)) || 0, 0), n - 1)
			][c.state === 'completed' ? 0 : 1] += jobs;
	}
	const scale = 36 / Math.max(1, ...counts.map(([good, bad]) => good + bad));
	const column = (tone, i, top, jobs) =>
		jobs > 0 &&
		h('rect', {
			class: `bars ${tone}`,
			x: `${axis.x(from) + i * width}%`,
			width: `${0.8 * width}%`,
			y: 42 - top * scale,
			height: Math.max(jobs * scale, 1),
		});
	return [
		counts.map(([good, bad], i) => [
			column('completed', i, good, good),
			column('dead', i, good + bad, bad),
		]),
		annotation(axis, from, to, `jobs finished per ${formatElapsed((to - from) / n)}`),
	];
}

function childRows(axis, childSpan) {
	const { children, from, to, live } = childSpan;
	const names = [...new Set(children.map((c) => c.name))];
	const dead = children
		.flatMap((c) => c.dead ?? [])
		.filter((child) => child.failures.length > 0)
		.slice(0, MAX_DEAD_CHILDREN);
	const state = live ? 'active' : dead.length > 0 ? 'dead' : 'completed';
	const label = [
		stateIcon(state),
		jobName((names.length === 1 && names[0]) || 'Child jobs'),
		faint(
			`× ${formatCapped(
				sum(children, (c) => c.jobs),
				hasMoreChildren(children),
			)}`,
		),
	];
	return [
		row(
			axis,
			{ level: 1, label, state, from, to, tall: true },
			childHistogram(axis, childSpan),
		),
		dead.map((child) => {
			const ends = child.failures.map(epochSeconds);
			const [first, last] = [
				epochSeconds(child.started_at ?? child.failures[0]),
				ends.at(-1),
			];
			return row(
				axis,
				{
					level: 2,
					label: [stateIcon('dead'), jobLink(child.id)],
					state: 'dead',
					from: first,
					to: last,
				},
				h('line', {
					class: 'curve delayed',
					x1: `${axis.x(first)}%`,
					x2: `${axis.x(last)}%`,
					y1: 15,
					y2: 15,
				}),
				ends.map((time) =>
					bar(axis, `run ${time === last ? 'dead' : 'warning'}`, time, time),
				),
				annotation(axis, first, last, child.error ? `dead: ${child.error}` : 'dead'),
			);
		}),
	];
}

export function timelinePanel(job, { at, timeline, children }) {
	const end = epochSeconds(job.finished_at ?? at);
	const parts = timeline.map((part) => ({
		...part,
		from: epochSeconds(part.started_at ?? part.finished_at),
		to: part.finished_at ? epochSeconds(part.finished_at) : end,
	}));
	const childSpan = childJobSpan(children, end);
	const round = job.round > 1 && `round ${formatNumber(job.round)}`;
	const earlierRounds =
		round &&
		'The attempts, errors and finished child jobs of earlier rounds are not kept here.';
	if (parts.length === 0 && !childSpan) {
		const scope = round ? `for ${round}` : job.finished_at && 'for this job';
		const when = [scope, !job.finished_at && 'yet'].filter(Boolean).join(' ');
		return panel(
			{ heading: 'Timeline' },
			emptyState(
				'ready',
				`No attempts are recorded ${when}.`,
				earlierRounds ||
					'A run that ends in a snooze or a release does not count as an attempt.',
			),
		);
	}
	const created = job.enqueued_at ? epochSeconds(job.enqueued_at) : Infinity;
	const began = Math.min(childSpan?.from ?? end, ...parts.map((part) => part.from));
	// Leave out the initial wait in the queue if it would take up more than half of the axis.
	const axis = makeAxis(
		began - created > end - began ? began : Math.min(created, began),
		end,
		Boolean(job.finished_at),
	);
	const rows = parts.map((part) =>
		part.kind === 'attempt'
			? attemptRow(axis, part, parts, job, childSpan)
			: stepOrWaitRow(axis, part, parts),
	);
	if (childSpan)
		rows.splice(
			parts.findLastIndex((part) => part.from <= childSpan.from) + 1,
			0,
			childRows(axis, childSpan),
		);
	const dead = sum(children, (c) => (c.state === 'dead' ? c.jobs : 0));
	const elapsed = job.enqueued_at && formatElapsed(end - created);
	const extent = job.finished_at
		? `finished at ${formatMinute(job.finished_at)}, ${elapsed} after it was enqueued`
		: `enqueued ${elapsed} ago`;
	const notes = [
		earlierRounds,
		parts.some((part) => followsStep(part, parts)) &&
			'jobq records only when a step finishes, so later steps show the time since the ' +
				'previous one. Steps that ran in parallel took longer than that.',
	].filter(Boolean);
	return panel(
		{
			heading: 'Timeline',
			about: joinWithDots(
				job.enqueued_at && extent,
				parts.length === MAX_TIMELINE_ENTRIES &&
					`showing the last ${pluralize(MAX_TIMELINE_ENTRIES, 'event')}`,
				hasMoreChildren(children) &&
					`showing the first ${formatNumber(MAX_CHILDREN)} child jobs`,
				dead > MAX_DEAD_CHILDREN && `showing up to ${MAX_DEAD_CHILDREN} dead child jobs`,
			),
			aside: h('p', { class: 'push' }, 'Solid: running. Outlined: waiting.'),
		},
		h(
			'ol',
			null,
			h(
				'li',
				{ class: 'span axis first' },
				h('span', null, 'Attempts, steps and waits'),
				h('span', { class: 'num' }, 'Duration'),
				h(
					'svg',
					{ class: 'track', 'aria-hidden': 'true' },
					axis.ticks.map((time, i) =>
						h(
							'text',
							{
								class: axis.onPhone(i) ? 'x' : 'x wide',
								x: `${axis.x(time)}%`,
								y: '50%',
							},
							axis.label(time),
						),
					),
					h(
						'text',
						{ class: 'x', x: `${axis.x(end)}%`, y: '50%' },
						job.finished_at ? 'end' : 'now',
					),
				),
			),
			rows,
		),
		notes.length > 0 && h('footer', null, notes.join(' ')),
	);
}
