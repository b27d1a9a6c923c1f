// Summarizes a job's children or batch members. The "children" statement returns a row for each
// combination of name, state and queue. It looks up only a sample of the children in detail. The
// rest have no queue, and are reported as "waiting" if they haven't finished.

import { actionButton } from './actions.js';
import { queueUrl } from './urls.js';
import { h } from './dom.js';
import { retriedMessage } from './fixes.js';
import { formatCapped, formatList, formatNumber, pluralize, sum } from './format.js';
import { WAITING } from './jobs.js';
import { buttonGroup, nameLabel, reasonRow, stateIcon } from './components.js';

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

// Returns a row explaining how many children the job is waiting for, with a button per queue to
// retry dead children. Returns null if the job isn't waiting for any.
export function childrenReason(job, children, reasons, hasSavedFailure) {
	const [live, dead] = [countUnfinishedChildren(children), countInStates(children, ['dead'])];
	const hasReason = (kind) => reasons.some((r) => r.kind === kind);
	// Dead children only block a pending job. A suspended job resumes regardless of their outcome.
	const blockedByDead = job.state === 'pending' && dead > 0 && !hasReason('after_dead');
	if (!hasReason('dependency') || (live === 0 && !blockedByDead)) return null;
	const queues = new Map();
	for (const c of children.filter((one) => one.state === 'dead' && one.queue))
		for (const { id } of c.dead.filter((child) => !child.outdated))
			queues.set(c.queue, [...(queues.get(c.queue) ?? []), id]);
	const more = hasMoreChildren(children);
	const are = dead === 1 && !more ? 'is' : 'are';
	const first = blockedByDead
		? `This job is waiting for ${pluralize(live + dead, 'child job', more)}, ` +
			`and ${formatCapped(dead, more)} of them ${are} dead.`
		: `This job is waiting for ${pluralize(live, 'child job', more)}` +
			`${dead > 0 ? `, and ${formatCapped(dead, more)} more ${are} dead` : ''}.`;
	const rest = blockedByDead
		? 'It cannot start until they are retried.'
		: dead > 0 && 'Unless they are retried, it will continue without their results.';
	return reasonRow(
		dead > 0 ? 'warning' : job.state,
		first,
		[
			rest,
			dead > 0 &&
				hasSavedFailure &&
				' A retry does not change a failure that this job has already saved.',
		],
		[...queues].map(([queue, job_ids], i) =>
			buttonGroup(
				actionButton(
					(job_ids.length < dead && queues.size === 1
						? `Retry ${job_ids.length} of ${formatCapped(dead, more)} dead jobs`
						: `Retry ${pluralize(job_ids.length, 'dead job')}`) +
						`${queues.size > 1 ? ` in ${queue}` : ''}`,
					{
						call: 'redrive',
						queue,
						values: { queue, job_ids },
						done: retriedMessage,
						icon: 'retry',
						style: i === 0 ? 'primary' : '',
					},
				),
			),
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

export function childPanel(children) {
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
	const stateUrl = (state) =>
		queues.length === 1 &&
		!['waiting', 'deleted'].includes(state) &&
		queueUrl(queues[0], state, { name: names.length === 1 && names[0] });
	return [
		h(
			'header',
			null,
			h('h2', null, 'Child jobs'),
			h(
				'p',
				null,
				formatList(names),
				queues.length > 0 &&
					(children.every((c) => c.queue) ? ' in ' : ' including jobs in '),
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
							stateUrl(state) ? 'a' : 'span',
							{ href: stateUrl(state) },
							h('b', { class: 'num' }, formatCapped(n, hasMoreChildren(children))),
							` ${state === 'waiting' ? 'unfinished' : state}`,
						),
					),
				),
			),
		),
	];
}
