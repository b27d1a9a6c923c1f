// The children of a job, or the members of its batch. The statement "children" has a row for each
// of their names, states and queues. It looks up only some of them: the others have no queue, and
// the state "waiting" if they have not ended.

import { button } from './actions.js';
import { queueAddress } from './addresses.js';
import { h } from './dom.js';
import { retried } from './fixes.js';
import { atLeast, count, listed, number, sum } from './format.js';
import { WAITING } from './jobs.js';
import { actions, name, reason, stateIcon } from './parts.js';

const LIVE = ['active', ...WAITING, 'waiting'];
const STATES = ['completed', ...LIVE, 'cancelled', 'expired', 'deleted', 'dead'];
export const MOST = 10000; // that the statement reads

const jobsIn = (children, states) =>
	sum(
		children.filter(c => states.includes(c.state)),
		c => c.jobs,
	);

export const liveChildren = children => jobsIn(children, LIVE);

// Returns true if the job may have more children than were read.
export const moreChildren = children => sum(children, c => c.jobs) >= MOST;

// Says for how many children the job waits, with a button for the dead ones of each queue. Returns
// null if it waits for none.
export function childrenReason(job, children, reasons) {
	const [live, dead] = [liveChildren(children), jobsIn(children, ['dead'])];
	const hasReason = kind => reasons.some(r => r.kind === kind);
	// A job that has started continues when its children have ended in any way.
	const held = job.state === 'pending' && dead > 0 && !hasReason('after_dead');
	if (!hasReason('dependency') || (live === 0 && !held)) return null;
	const queues = new Map();
	for (const c of children.filter(one => one.state === 'dead' && one.queue))
		for (const { id } of c.dead.filter(child => !child.outdated))
			queues.set(c.queue, [...(queues.get(c.queue) ?? []), id]);
	const more = moreChildren(children);
	const are = dead === 1 && !more ? 'is' : 'are';
	const first = held
		? `This job is waiting for ${count(live + dead, 'child job', more)}, ` +
			`and ${atLeast(dead, more)} of them ${are} dead.`
		: `This job is waiting for ${count(live, 'child job', more)}` +
			`${dead > 0 ? `, and ${atLeast(dead, more)} more ${are} dead` : ''}.`;
	const rest = held
		? 'It cannot start until they are retried.'
		: dead > 0 && 'Unless they are retried, it will continue without their results.';
	return reason(
		dead > 0 ? 'warning' : job.state,
		first,
		rest,
		[...queues].map(([queue, job_ids], i) =>
			actions(
				button(
					(job_ids.length < dead && queues.size === 1
						? `Retry ${job_ids.length} of ${atLeast(dead, moreChildren(children))} dead jobs`
						: `Retry ${count(job_ids.length, 'dead job')}`) +
						`${queues.size > 1 ? ` in ${queue}` : ''}`,
					{
						call: 'redrive',
						queue,
						values: { queue, job_ids },
						done: retried,
						icon: 'retry',
						style: i === 0 ? 'primary' : '',
					},
				),
			),
		),
	);
}

// Even one job among thousands has a part of the bar that can be seen.
function bar(counts, label) {
	const all = sum(counts, ([, n]) => n);
	const widths = counts.map(([, n]) => Math.max(n / all, 0.008));
	const scale = 100.25 / sum(widths, width => width);
	return h(
		'svg',
		{ class: 'meter large', role: 'img', 'aria-label': label },
		counts.map(([state], i) =>
			h('rect', {
				class: state,
				x: `${scale * sum(widths.slice(0, i), width => width)}%`,
				width: `${scale * widths[i] - 0.25}%`,
				height: 14,
			}),
		),
	);
}

export function childPanel(children) {
	if (children.length === 0) return null;
	const all = sum(children, c => c.jobs);
	const total = `${moreChildren(children) ? 'the first ' : ''}${number(all)}`;
	const done = `${number(jobsIn(children, ['completed']))} of ${total}`;
	// Unless all unfinished children were looked up, only their total is known.
	const sampled = jobsIn(children, ['waiting']) > 0;
	const counts = STATES.filter(state => !sampled || state === 'waiting' || !LIVE.includes(state))
		.map(state => [state, jobsIn(children, sampled && state === 'waiting' ? LIVE : [state])])
		.filter(([, n]) => n > 0);
	const distinct = key => [...new Set(children.map(c => c[key]).filter(Boolean))];
	const [names, queues] = [distinct('name'), distinct('queue')];
	const address = state =>
		queues.length === 1 &&
		!['waiting', 'deleted'].includes(state) &&
		queueAddress(queues[0], state, { name: names.length === 1 && names[0] });
	return [
		h(
			'header',
			null,
			h('h2', null, 'Child jobs'),
			h(
				'p',
				null,
				listed(names),
				queues.length > 0 &&
					(children.every(c => c.queue) ? ' in ' : ' including jobs in '),
				queues
					.slice(0, 3)
					.map((queue, i) => [i > 0 && ', ', name(queue, queueAddress(queue))]),
				queues.length > 3 && ' and others',
			),
			h(
				'span',
				{ class: 'push quiet' },
				h('b', { class: 'num' }, done),
				' completed',
			),
		),
		h(
			'div',
			{ class: 'inside' },
			bar(counts, `${done} child jobs completed`),
			h(
				'ul',
				{ class: 'legend breakdown' },
				counts.map(([state, n]) =>
					h(
						'li',
						null,
						stateIcon(state),
						h(
							address(state) ? 'a' : 'span',
							{ href: address(state) },
							h('b', { class: 'num' }, atLeast(n, moreChildren(children))),
							` ${state === 'waiting' ? 'unfinished' : state}`,
						),
					),
				),
			),
		),
	];
}
