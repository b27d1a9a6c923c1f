// Summarizes a job's children or batch members. The "children" statement returns a row for each
// combination of name, state and queue. It looks up only a sample of the children in detail. The
// rest have no queue, and are reported as "waiting" if they haven't finished.

import { actionButton } from './actions.js';
import { membersUrl, queueUrl } from './urls.js';
import { h } from './dom.js';
import { retriedMessage } from './fixes.js';
import { formatCapped, formatList, formatNumber, pluralize, sum } from './format.js';
import { WAITING } from './jobs.js';
import { buttonGroup, nameLabel, stateIcon } from './components.js';

const UNFINISHED_STATES = ['active', ...WAITING, 'waiting'];
const STATES = ['completed', ...UNFINISHED_STATES, 'cancelled', 'expired', 'deleted', 'dead'];
// The maximum number of child jobs that the "children" statement reads.
export const MAX_CHILDREN = 10000;

const countInStates = (children, states) =>
	sum(
		children.filter((c) => states.includes(c.state)),
		(c) => c.jobs,
	);

export const countUnfinishedChildren = (children) => countInStates(children, UNFINISHED_STATES);

// Returns true if the job may have more children than were read.
export const hasMoreChildren = (children) => sum(children, (c) => c.jobs) >= MAX_CHILDREN;

// Maps each queue to the IDs of its dead children, if there are several that still matter.
// explain_job() reports only the first few, each with a button of its own.
export function childrenToRetry(children, reasons) {
	const queues = new Map();
	const matter = reasons.some((r) => ['dependency', 'dead_child'].includes(r.kind));
	if (!matter || countInStates(children, ['dead']) < 2) return queues;
	for (const c of children.filter((one) => one.state === 'dead' && one.queue))
		for (const { id } of c.dead.filter((child) => !child.outdated))
			queues.set(c.queue, [...(queues.get(c.queue) ?? []), id]);
	return queues;
}

function retryButtons(children, reasons) {
	const dead = countInStates(children, ['dead']);
	const queues = childrenToRetry(children, reasons);
	const label = (queue, n) =>
		queues.size > 1
			? `Retry ${pluralize(n, 'dead job')} in ${queue}`
			: n < dead
				? `Retry ${n} of ${formatCapped(dead, hasMoreChildren(children))} dead jobs`
				: `Retry ${pluralize(n, 'dead job')}`;
	return buttonGroup(
		[...queues].map(([queue, job_ids], i) =>
			actionButton(label(queue, job_ids.length), {
				call: 'redrive',
				queue,
				values: { queue, job_ids },
				done: retriedMessage,
				icon: 'retry',
				style: i === 0 ? 'primary' : '',
			}),
		),
	);
}

// Returns a bar with a segment per state. A minimum width keeps even one job in thousands visible.
function progressBar(counts, label) {
	const all = sum(counts, ([, n]) => n);
	const widths = counts.map(([, n]) => Math.max(n / all, 0.008));
	const scale = 100.25 / sum(widths, (width) => width);
	return h(
		'svg',
		{ class: 'meter large', role: 'img', 'aria-label': label },
		counts.map(([state], i) =>
			h('rect', {
				class: state,
				x: `${scale * sum(widths.slice(0, i), (width) => width)}%`,
				width: `${scale * widths[i] - 0.25}%`,
				height: 14,
			}),
		),
	);
}

export function childPanel(job, { children, reasons }) {
	if (children.length === 0) return null;
	const all = sum(children, (c) => c.jobs);
	const total = `${hasMoreChildren(children) ? 'the first ' : ''}${formatNumber(all)}`;
	const done = `${formatNumber(countInStates(children, ['completed']))} of ${total}`;
	// If the unfinished children were only sampled, show their total instead of counts by state.
	const sampled = countInStates(children, ['waiting']) > 0;
	const counts = STATES.filter(
		(state) => !sampled || state === 'waiting' || !UNFINISHED_STATES.includes(state),
	)
		.map((state) => [
			state,
			countInStates(children, sampled && state === 'waiting' ? UNFINISHED_STATES : [state]),
		])
		.filter(([, n]) => n > 0);
	const distinct = (key) => [...new Set(children.map((c) => c[key]).filter(Boolean))];
	const [names, queues] = [distinct('name'), distinct('queue')];
	const label = (state) => (state === 'waiting' ? 'unfinished' : state);
	return [
		h(
			'header',
			null,
			h('h2', null, reasons.some((r) => r.kind === 'batch') ? 'Batch members' : 'Child jobs'),
			h(
				'p',
				null,
				formatList(names),
				queues.length > 0 && ' in ',
				queues
					.slice(0, 3)
					.map((queue, i) => [i > 0 && ', ', nameLabel(queue, queueUrl(queue))]),
				queues.length > 3 && ' and others',
			),
			h('span', { class: 'push quiet' }, h('b', { class: 'num' }, done), ' completed'),
		),
		h(
			'div',
			{ class: 'inside' },
			progressBar(counts, `${done} child jobs completed`),
			h(
				'ul',
				{ class: 'legend breakdown' },
				counts.map(([state, n]) =>
					h(
						'li',
						null,
						stateIcon(state),
						h(
							'a',
							{ href: membersUrl(job.id, label(state)) },
							h('b', { class: 'num' }, formatCapped(n, hasMoreChildren(children))),
							` ${label(state)}`,
						),
					),
				),
			),
			retryButtons(children, reasons),
		),
	];
}
