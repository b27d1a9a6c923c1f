// The first screen: what needs attention, what the queues have done lately, and each queue.

import { viewButton, withheld } from './actions.js';
import { queueAddress } from './addresses.js';
import { callSeldom, internalQueues, showsInternalQueues, toggleInternalQueues } from './api.js';
import { h } from './dom.js';
import {
	backlogChart,
	coverage,
	emptyIn,
	growth,
	loadFlows,
	loadNames,
	perMinute,
	rangeName,
	rangeSwitch,
	rates,
	recent,
	throughputChart,
	timeChart,
} from './flow.js';
import { capital, count, duration, rounded, secondsOf, span, sum } from './format.js';
import { heldFor } from './groups.js';
import { namePanel } from './names.js';
import {
	actionColumn,
	badge,
	code,
	empty,
	faint,
	joined,
	name,
	ofLimit,
	orDash,
	panel,
	reason,
	spark,
	stateIcon,
	table,
	tally,
	title,
} from './parts.js';
import { causeRow, mayOmit, problemList, statusOf } from './problems.js';
import { pauseButton } from './queue.js';

const OF_A_KIND = 3;
let all = false; // whether all problems are shown

// The problems that are shown at first: the worst, but few of one kind. On a phone, they take more
// lines, and the queues come below.
function worst(problems) {
	const kinds = {};
	const few = matchMedia('(max-width: 640px)').matches ? 4 : 8;
	return problems
		.filter(({ kind }) => {
			kinds[kind] = (kinds[kind] ?? 0) + 1;
			return kinds[kind] <= OF_A_KIND;
		})
		.slice(0, few);
}

function attention(data) {
	const { problems, queues } = data;
	const few = worst(problems);
	if (problems.length === 0) {
		return h(
			'section',
			{ class: 'panel' },
			reason(
				'completed',
				`Nothing needs attention${queues.every(q => q.watches) ? '' : ' in other queues'}.`,
				'No problems were found in the queues that you can monitor.',
			),
		);
	}
	return panel(
		{
			heading: 'Needs attention',
			about: `${count(problems.length, 'problem', mayOmit(problems))}, worst first`,
			aside:
				problems.length > few.length &&
				viewButton(
					all ? `Show the worst ${few.length}` : `Show all ${problems.length}`,
					() => {
						all = !all;
					},
					'plain push',
				),
		},
		problemList(all ? problems : few, data),
	);
}

// The kinds of jobs that have become slower, those that take most time first.
function slower({ names }) {
	const slow = names.filter(n => n.slower).slice(0, OF_A_KIND);
	return (
		slow.length > 0 &&
		panel(
			{ heading: 'Slower than before', about: `median run time in ${rangeName()}` },
			h(
				'ol',
				null,
				slow.map(n =>
					causeRow({
						key: joined(n.queue, n.key),
						severity: 'notice',
						since: n.slower,
						title: `${n.key ?? 'Unnamed jobs'} in ${n.queue} became slower`,
						detail:
							`A typical job now takes about ${duration(n.run_after)}, ` +
							`up from ${duration(n.run_before)}.`,
						effect: spark('Median run time', 'series', n.run_trend, duration),
						buttons: h(
							'a',
							{ class: 'button', href: queueAddress(n.queue) },
							h('span', null, `Open ${n.queue}`),
						),
					}),
				),
			),
		)
	);
}

const MARKS = {
	dead_jobs: p => `${p.queue} jobs start failing`,
	silent_worker: p => `${p.key ?? 'a worker'} goes silent`,
	queue_paused: p => `${p.queue} is paused`,
	group_blocked: p => `${p.key ?? 'a group'} is blocked`,
};

// When the worst problem of some kinds began.
function markOf(problems, kinds) {
	const p = problems.find(({ kind, began_at }) => began_at && kinds.includes(kind));
	if (!p) return null;
	return { time: secondsOf(p.began_at), text: MARKS[p.kind](p).replace(/(\S{20})\S+/, '$1…') };
}

// Percentiles do not add up, so the third chart is of the queue whose jobs have lately waited
// longest.
function charts({ flows, problems }) {
	const list = [...flows.values()];
	const waited = (f, steps) => Math.max(0, ...f.wait_p95.slice(-steps));
	const [slowest] = list.toSorted(
		(a, b) => waited(b, 5) - waited(a, 5) || waited(b, 60) - waited(a, 60),
	);
	return (
		slowest &&
		h(
			'div',
			{ class: 'columns thirds', 'data-key': 'charts' },
			throughputChart(list, markOf(problems, ['dead_jobs'])),
			backlogChart(
				list,
				markOf(problems, ['silent_worker', 'queue_paused', 'group_blocked']),
			),
			timeChart(
				'Wait time',
				[
					list.length > 1 ? 'longest in ' : 'in ',
					name(slowest.queue, queueAddress(slowest.queue)),
					', log scale',
				],
				slowest,
				'wait',
			),
		)
	);
}

function status(q, problem) {
	if (q.paused) return badge('notice', 'Paused', 'suspended');
	return problem ? statusOf(problem) : orDash(q.watches && faint('OK'));
}

function oldest(q, data) {
	const held = heldFor(q, data);
	return held === null ? orDash(span(q.oldest)) : [faint('blocked '), span(held)];
}

function queueTable(data) {
	const { queues, problems, flows, minutes } = data;
	const problemOf = new Map(problems.toReversed().map(p => [p.queue, p]));
	const rank = q =>
		problemOf.has(q.queue) ? problems.indexOf(problemOf.get(q.queue)) : problems.length;
	const counted = (state, style) => ({
		head: [stateIcon(state), capital(state)],
		class: `num ${style}`,
		cell: q => tally(state, q[state]),
	});
	const curve = (label, tone, values, format) => q => {
		const f = flows.get(q.queue);
		return f && spark(label, tone, recent(f, values(f)), format);
	};
	return table(
		'Queues',
		[
			{ head: 'Queue', main: true, cell: q => name(q.queue, queueAddress(q.queue)) },
			{ head: 'Status', cell: q => status(q, problemOf.get(q.queue)) },
			counted('ready', ''),
			counted('delayed', 'wide'),
			counted('pending', 'wide'),
			counted('suspended', 'wide'),
			{
				...counted('active', 'limited wide'),
				cell: q => ofLimit(tally('active', q.active), q.concurrency),
			},
			counted('dead', ''),
			{
				head: h('span', { title: 'Average over the last minute or two' }, 'Completed/min'),
				class: 'num wide',
				cell: q => {
					const rate = perMinute(minutes.get(q.queue), 'completed');
					return rate ? rounded(rate) : faint(rounded(rate));
				},
			},
			{
				head: 'Recently completed',
				hide: true,
				class: 'tight optional',
				cell: curve(
					'Completed per minute',
					'completed',
					// The running step would look like a drop.
					f => [...rates(f, 'completed').slice(0, -1), null],
					rounded,
				),
			},
			{
				head: 'Backlog',
				class: 'apart tight optional',
				cell: curve('Ready jobs', 'backlog', f => f.ready),
			},
			{ head: 'Oldest', class: 'num wide', cell: q => oldest(q, data) },
			{
				head: 'Empty in',
				class: 'num optional',
				cell: q => {
					const f = minutes.get(q.queue);
					const left = emptyIn(f, q.ready);
					return orDash(
						(left && `about ${span(left)}`) ||
							(q.ready > 0 && growth(f) > 0 && faint('growing')),
					);
				},
			},
			actionColumn(q => pauseButton(q, true), 'wide'),
		],
		queues.toSorted((a, b) => rank(a) - rank(b)),
		q => q.queue,
	);
}

function internalQueuesButton() {
	const { length } = internalQueues();
	return (
		length > 0 &&
		viewButton(
			`${showsInternalQueues ? 'Hide' : 'Show'} ${count(length, 'internal Celery queue')}`,
			refresh => {
				toggleInternalQueues();
				refresh();
			},
			'plain push',
		)
	);
}

export const noQueues = () =>
	empty(
		'ready',
		'No queues are visible to your role.',
		'Ask for the read privilege, or create a queue with ',
		code("SELECT jobq.create_queue('mail')"),
		'.',
	);

export default {
	title: 'Overview',
	async load() {
		const [flows, names, workers] = await Promise.all([
			loadFlows(),
			loadNames(),
			callSeldom('workers'),
		]);
		return { ...flows, names, workers: workers.rows };
	},
	draw(data) {
		const { at, queues, workers, names } = data;
		const [flow] = data.flows.values();
		const more = queues[0]?.more;
		const unwatched = queues.filter(q => !q.watches);
		const watches = unwatched.length < queues.length;
		const readable = queues.filter(q => q.reads);
		const up = new Set(workers.filter(w => w.state !== 'silent').map(w => w.worker));
		return [
			title(
				at,
				'Overview',
				joined(
					count(queues.length, 'queue', more),
					watches && count(up.size, 'worker', workers[0]?.more),
					count(
						sum(queues, q => q.active),
						'active job',
						more,
					),
				),
				rangeSwitch(),
			),
			withheld('problems', unwatched),
			watches && attention(data),
			charts(data),
			slower(data),
			panel(
				{
					heading: 'Queues',
					about: flow && `sparklines show ${coverage(flow)}`,
					aside: internalQueuesButton(),
				},
				queues.length > 0 ? queueTable(data) : noQueues(),
			),
			names.length > 0 && namePanel(names, readable),
		];
	},
};
