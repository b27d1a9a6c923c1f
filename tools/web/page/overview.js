// The Overview screen: current problems, recent activity and the queue list.

import { noAccessPanel, viewButton } from './actions.js';
import { queueUrl } from './urls.js';
import { fetchCached, internalQueues, showsInternalQueues, toggleInternalQueues } from './api.js';
import { h } from './dom.js';
import {
	backlogChart,
	backlogGrowth,
	chartRestartNotice,
	coveredPeriod,
	loadFlows,
	loadNameStats,
	perMinute,
	rangeName,
	rangeSwitch,
	rates,
	secondsToDrain,
	throughputChart,
	timeChart,
	trimBeforeStartup,
} from './flow.js';
import {
	capitalize,
	epochSeconds,
	formatAge,
	formatDuration,
	formatRounded,
	pluralize,
	sum,
} from './format.js';
import { secondsBlocked } from './groups.js';
import { namePanel } from './name-stats.js';
import {
	actionColumn,
	badge,
	code,
	emptyState,
	faint,
	joinWithDots,
	nameLabel,
	orDash,
	pageHeader,
	panel,
	reasonRow,
	sparkline,
	stateCount,
	stateIcon,
	table,
	withLimit,
} from './components.js';
import { mayBeTruncated, problemBadge, problemList, problemRow } from './problems.js';
import { pauseButton } from './queue.js';

const MAX_PER_KIND = 3;
let showAll = false; // true if the problem list is expanded

// Picks the problems for the collapsed list: the most severe, with at most MAX_PER_KIND of each
// kind. Phones get fewer, because their taller rows would push the queues too far down.
function topProblems(problems) {
	const kinds = {};
	const few = matchMedia('(max-width: 640px)').matches ? 4 : 8;
	return problems
		.filter(({ kind }) => {
			kinds[kind] = (kinds[kind] ?? 0) + 1;
			return kinds[kind] <= MAX_PER_KIND;
		})
		.slice(0, few);
}

function problemsPanel(data) {
	const { problems, queues } = data;
	const few = topProblems(problems);
	if (problems.length === 0) {
		return h(
			'section',
			{ class: 'panel' },
			reasonRow(
				'completed',
				queues.every((q) => q.watches)
					? 'Nothing needs attention.'
					: 'Nothing needs attention in other queues.',
				'No problems were found in the queues that you can monitor.',
			),
		);
	}
	const count = pluralize(problems.length, 'problem', mayBeTruncated(problems));
	return panel(
		{
			heading: 'Needs attention',
			about: `${count}, worst first`,
			aside:
				problems.length > few.length &&
				viewButton(
					showAll ? `Show the worst ${few.length}` : `Show all ${problems.length}`,
					() => {
						showAll = !showAll;
					},
					'plain push',
				),
		},
		problemList(showAll ? problems : few, data),
	);
}

// Lists the job names that have slowed down, highest total run time first.
function slowdownPanel({ names }) {
	const slow = names.filter((n) => n.slower).slice(0, MAX_PER_KIND);
	return (
		slow.length > 0 &&
		panel(
			{ heading: 'Slower than before', about: `median run time in ${rangeName()}` },
			h(
				'ol',
				null,
				slow.map((n) =>
					problemRow({
						key: joinWithDots(n.queue, n.key),
						severity: 'notice',
						since: n.slower,
						title: `${n.key ?? 'Unnamed jobs'} in ${n.queue} slowed down`,
						detail:
							`A typical job now takes about ${formatDuration(n.run_after)}, ` +
							`up from ${formatDuration(n.run_before)}.`,
						effect: sparkline('Median run time', 'series', n.run_trend, formatDuration),
						buttons: h(
							'a',
							{ class: 'button', href: queueUrl(n.queue) },
							h('span', null, `Open ${n.queue}`),
						),
					}),
				),
			),
		)
	);
}

const MARKER_LABELS = {
	dead_jobs: (p) => `first dead job in ${p.queue}`,
	silent_worker: (p) => `${p.key ?? 'a worker'} goes silent`,
	queue_paused: (p) => `${p.queue} is paused`,
	group_blocked: (p) => `${p.key ?? 'a group'} is blocked`,
};

// Returns a chart marker at the start of the most severe problem among `kinds`, if there is one.
function problemMarker(problems, kinds) {
	const p = problems.find(({ kind, began_at }) => began_at && kinds.includes(kind));
	if (!p) return null;
	return {
		time: epochSeconds(p.began_at),
		text: MARKER_LABELS[p.kind](p).replace(/(\S{20})\S+/, '$1…'),
	};
}

// Percentiles can't be combined across queues, so the wait time chart shows only the queue with the
// longest recent waits.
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
			throughputChart(list, problemMarker(problems, ['dead_jobs'])),
			backlogChart(
				list,
				problemMarker(problems, ['silent_worker', 'queue_paused', 'group_blocked']),
			),
			timeChart(
				'Wait time',
				[
					list.length > 1 ? 'longest in ' : 'in ',
					nameLabel(slowest.queue, queueUrl(slowest.queue)),
					', log scale',
				],
				slowest,
				'wait',
			),
		)
	);
}

function queueStatus(q, problem) {
	if (q.paused) return badge('notice', 'Paused', 'suspended');
	return problem ? problemBadge(problem) : orDash(q.watches && faint('OK'));
}

function oldestJobAge(q, data) {
	const held = secondsBlocked(q, data);
	return held === null
		? h('span', { class: 'whole' }, orDash(formatAge(q.oldest)))
		: [faint('blocked '), h('span', { class: 'whole' }, formatAge(held))];
}

function queueTable(data) {
	const { queues, problems, flows, minutes } = data;
	const problemOf = new Map(problems.toReversed().map((p) => [p.queue, p]));
	const rank = (q) =>
		problemOf.has(q.queue) ? problems.indexOf(problemOf.get(q.queue)) : problems.length;
	const countColumn = (state, style) => ({
		head: [stateIcon(state), capitalize(state)],
		class: `num ${style}`,
		cell: (q) => stateCount(state, q[state]),
	});
	const sparklineCell = (label, tone, values, format) => (q) => {
		const f = flows.get(q.queue);
		return f && sparkline(label, tone, trimBeforeStartup(f, values(f)), format);
	};
	return table(
		'Queues',
		[
			{
				head: 'Queue',
				main: true,
				cell: (q) => nameLabel(q.queue, queueUrl(q.queue), 'full'),
			},
			{ head: 'Status', class: 'folds', cell: (q) => queueStatus(q, problemOf.get(q.queue)) },
			countColumn('ready', ''),
			countColumn('delayed', 'wide'),
			countColumn('pending', 'wide'),
			countColumn('suspended', 'wide'),
			{
				...countColumn('active', 'limited wide'),
				cell: (q) => withLimit(stateCount('active', q.active), q.concurrency),
			},
			countColumn('dead', ''),
			{
				head: h('span', { title: 'Average over the last minute or two' }, 'Completed/min'),
				class: 'num wide',
				cell: (q) => {
					const rate = perMinute(minutes.get(q.queue), 'completed');
					return rate ? formatRounded(rate) : faint(formatRounded(rate));
				},
			},
			{
				head: 'Recently completed',
				hide: true,
				class: 'tight roomy',
				cell: sparklineCell(
					'Completed per minute',
					'completed',
					// Omit the current bucket, which is incomplete and would look like a drop.
					(f) => [...rates(f, 'completed').slice(0, -1), null],
					formatRounded,
				),
			},
			{
				head: 'Backlog',
				class: 'apart tight optional',
				cell: sparklineCell('Ready jobs', 'backlog', (f) => f.ready),
			},
			{ head: 'Oldest', class: 'num wide folds', cell: (q) => oldestJobAge(q, data) },
			{
				head: 'Empty in',
				class: 'num optional',
				cell: (q) => {
					const f = minutes.get(q.queue);
					const left = secondsToDrain(f, q.ready);
					return orDash(
						(left && `about ${formatAge(left)}`) ||
							(q.ready > 0 && backlogGrowth(f) > 0 && faint('growing')),
					);
				},
			},
			actionColumn((q) => pauseButton(q, true), 'wide'),
		],
		queues.toSorted((a, b) => rank(a) - rank(b)),
		(q) => q.queue,
	);
}

function internalQueuesButton() {
	const { length } = internalQueues();
	const verb = showsInternalQueues ? 'Hide' : 'Show';
	return (
		length > 0 &&
		viewButton(
			`${verb} ${pluralize(length, 'internal Celery queue')}`,
			(refresh) => {
				toggleInternalQueues();
				refresh();
			},
			'plain push',
		)
	);
}

export const noQueues = () =>
	emptyState(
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
			loadNameStats(),
			fetchCached('workers'),
		]);
		return { ...flows, names, workers: workers.rows };
	},
	draw(data) {
		const { at, queues, workers, names } = data;
		const [flow] = data.flows.values();
		const more = queues[0]?.more;
		const unwatched = queues.filter((q) => !q.watches);
		const watches = unwatched.length < queues.length;
		const readable = queues.filter((q) => q.reads);
		const liveWorkers = new Set(
			workers.filter((w) => w.state !== 'silent').map((w) => w.worker),
		);
		return [
			pageHeader(
				at,
				'Overview',
				joinWithDots(
					pluralize(queues.length, 'queue', more),
					watches && pluralize(liveWorkers.size, 'worker', workers[0]?.more),
					pluralize(
						sum(queues, (q) => q.active),
						'active job',
						more,
					),
				),
				rangeSwitch(),
			),
			noAccessPanel('problems', unwatched),
			watches && problemsPanel(data),
			chartRestartNotice(data),
			charts(data),
			slowdownPanel(data),
			panel(
				{
					heading: 'Queues',
					about: flow && `sparklines show ${coveredPeriod(flow)}`,
					aside: internalQueuesButton(),
				},
				queues.length > 0 ? queueTable(data) : noQueues(),
			),
			names.length > 0 && namePanel(names, readable),
		];
	},
};
