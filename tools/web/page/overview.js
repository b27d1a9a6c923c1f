// The Overview screen: current problems, recent activity and the queue list.

import { noAccessPanel, viewButton } from './actions.js';
import { queueUrl } from './urls.js';
import {
	fetchCached,
	internalQueues,
	runsCommands,
	showsInternalQueues,
	toggleInternalQueues,
} from './api.js';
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
	recordBacklogs,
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
const MAX_UNFOLDED = 3; // this few healthy command queues aren't worth hiding
let showAll = false; // true if the problem list is expanded
let showAllCommands = false; // true if healthy command queues are listed too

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
			queues[0].sees_all
				? reasonRow('completed', 'Nothing needs attention.', 'No problems were found.')
				: reasonRow(
						'completed',
						'Nothing needs attention in the queues that you can monitor.',
						[
							'Your role sees only the queues that it has been granted, and each ',
							'scheduled command has its own. To see every problem, it needs ',
							code('pg_monitor'),
							'.',
						],
					),
		);
	}
	const count = pluralize(problems.length, 'problem', mayBeTruncated(problems));
	return panel(
		{
			heading: 'Needs attention',
			about: `${count}${queues[0].sees_all ? '' : ' in your queues'}, worst first`,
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
// longest recent waits, preferring the application's queues to those of SQL commands.
function charts({ flows, problems }) {
	const list = [...flows.values()];
	const waited = (f, steps) => Math.max(0, ...f.wait_p95.slice(-steps));
	const [slowest] = list.toSorted(
		(a, b) =>
			runsCommands(a.queue) - runsCommands(b.queue) ||
			waited(b, 5) - waited(a, 5) ||
			waited(b, 60) - waited(a, 60),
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

function queueTable(label, queues, data) {
	const { problems, flows, minutes } = data;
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
		label,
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
					const left = !q.paused && secondsToDrain(f, q.ready);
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

// Every scheduled command has its own queue, so there can be hundreds. List those that are paused
// or have a problem, and add up the rest.
function commandQueuesPanel(queues, data) {
	const troubled = new Set(data.problems.map((p) => p.queue));
	const healthy = queues.filter((q) => !q.paused && !troubled.has(q.queue));
	const folded = healthy.length > MAX_UNFOLDED ? healthy : [];
	const shown = showAllCommands ? queues : queues.filter((q) => !folded.includes(q));
	const counts = ['active', 'ready', 'delayed', 'pending', 'dead'].flatMap((state) => {
		const n = sum(folded, (q) => q[state]);
		const jobs = pluralize(n, `${state} job`);
		if (n === 0) return [];
		return [' · ', state === 'dead' ? h('a', { class: 'link', href: '#dead' }, jobs) : jobs];
	});
	return panel(
		{
			heading: 'SQL commands',
			about: pluralize(queues.length, 'queue', queues[0].more),
			aside:
				folded.length > 0 &&
				viewButton(
					showAllCommands ? 'Hide healthy queues' : `Show all ${queues.length}`,
					() => {
						showAllCommands = !showAllCommands;
					},
					'plain push',
				),
		},
		shown.length > 0 && queueTable('Command queues', shown, data),
		shown.length < queues.length &&
			h(
				'footer',
				null,
				h(
					'p',
					null,
					pluralize(folded.length, shown.length > 0 ? 'other queue' : 'queue'),
					folded.every((q) => q.watches) && ' with no problems',
					counts.length > 0 ? counts : ': all idle',
				),
			),
	);
}

// Removes SQL commands from the job name statistics, including from each name's share of the time.
function withoutCommands(names) {
	const seconds = sum(names, (n) => (runsCommands(n.queue) ? n.run_seconds : 0));
	return names
		.filter((n) => !runsCommands(n.queue))
		.map((n) => ({ ...n, all_seconds: n.all_seconds - seconds }));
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
		recordBacklogs(data);
		const { at, queues, workers } = data;
		const commandQueues = queues.filter((q) => q.runs_commands);
		const appQueues = queues.filter((q) => !q.runs_commands);
		const names = withoutCommands(data.names);
		const [flow] = data.flows.values();
		const more = queues[0]?.more;
		const unwatched = queues.filter((q) => !q.watches);
		const watches = unwatched.length < queues.length;
		const readable = appQueues.filter((q) => q.reads);
		const liveWorkers = new Set(
			workers.filter((w) => w.state !== 'silent').map((w) => w.worker),
		);
		return [
			pageHeader(
				at,
				'Overview',
				joinWithDots(
					pluralize(appQueues.length, 'queue', more),
					commandQueues.length > 0 &&
						pluralize(commandQueues.length, 'command queue', more),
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
			(appQueues.length > 0 || commandQueues.length === 0 || internalQueues().length > 0) &&
				panel(
					{
						heading: 'Queues',
						about: flow && `sparklines show ${coveredPeriod(flow)}`,
						aside: internalQueuesButton(),
					},
					appQueues.length > 0 ? queueTable('Queues', appQueues, data) : noQueues(),
				),
			commandQueues.length > 0 && commandQueuesPanel(commandQueues, data),
			names.length > 0 && namePanel(names, readable),
		];
	},
};
