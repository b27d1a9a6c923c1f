// The Workers screen: each worker's status, slot usage, failures and application version.

import { queueUrl, screenUrl } from './urls.js';
import { fetchCached, fetchRows, hasPrivilege, runsCommands } from './api.js';
import { h } from './dom.js';
import { fixButton } from './fixes.js';
import {
	epochSeconds,
	formatAge,
	formatCapped,
	formatDuration,
	formatEstimate,
	formatList,
	formatNumber,
	formatPercent,
	pluralize,
	relativeTime,
	sum,
} from './format.js';
import { completedColumn, retainsStatsWindow, STATS_WINDOW_SECONDS } from './groups.js';
import { restartNotice } from './flow.js';
import { drainButton, failingHosts, hostStatus } from './hosts.js';
import {
	actionColumn,
	badge,
	colored,
	emptyState,
	faint,
	joinWithDots,
	meter,
	mobileOnly,
	nameLabel,
	orDash,
	pageHeader,
	panel,
	reasonRow,
	segmentedMeter,
	slotMeter,
	stateLabel,
	table,
	tile,
	withLimit,
} from './components.js';
import { problemList } from './problems.js';

const STATES = ['silent', 'draining', 'busy', 'idle']; // in display order
const MAX_QUEUES = 3;
const FAILURE_HOURS = 1; // the period for failure counts
const REPORT_SECONDS = 300; // how long workers may take to reconnect after a server restart

const failuresUrl = (worker) => screenUrl('failures', { worker, hours: FAILURE_HOURS });

// Merges each worker's per-queue rows into a single row. For workers that don't report their own
// status, we rely on problems() to detect that they have gone silent.
function groupByWorker({ rows, problems, recentStats, failureStats, queues }) {
	const counted = new Set(
		queues.filter((q) => q.reads && retainsStatsWindow(q)).map((q) => q.queue),
	);
	const silent = new Set(problems.filter((p) => p.kind === 'silent_worker').map((p) => p.key));
	const workers = new Map(rows.map((row) => [row.worker, { ...row, rows: [], completed: 0 }]));
	rows.forEach((row) => workers.get(row.worker).rows.push(row));
	recentStats
		.filter((row) => workers.has(row.key))
		.forEach((row) => {
			workers.get(row.key).completed += row.completed;
		});
	const accuracy = (w) => {
		if (recentStats.some((row) => row.key === w.worker && row.completed_is === 'about'))
			return 'about';
		const complete = recentStats[0]?.exact && !recentStats[0].more;
		return complete && w.rows.every((row) => counted.has(row.queue)) ? 'exact' : 'at_least';
	};
	const failures = (w) => {
		const own = failureStats.filter((row) => row.key === w.worker);
		const inexact = own.find((row) => row.failed_is !== 'exact');
		const retained = own.every((row) => counted.has(row.queue));
		return {
			failed: sum(own, (row) => row.failed),
			failed_is: inexact?.failed_is ?? (retained ? 'exact' : 'at_least'),
		};
	};
	const times = (w, key) =>
		w.rows
			.map((row) => row[key])
			.filter(Boolean)
			.sort((a, b) => epochSeconds(a) - epochSeconds(b));
	return [...workers.values()]
		.map((w) => ({
			...(w.rows.find((row) => row.library || row.total_slots) ?? w),
			rows: w.rows,
			completed: w.completed,
			completed_is: accuracy(w),
			...failures(w),
			jobs: sum(w.rows, (row) => row.jobs),
			oldest: times(w, 'oldest_started_at')[0],
			heartbeat: times(w, 'last_heartbeat_at').at(-1),
			// A killed worker leaves stale rows for queues that its replacement doesn't serve, so
			// one silent row isn't enough to mark the worker as silent.
			state:
				silent.has(w.worker) || w.rows.every((row) => row.state === 'silent')
					? 'silent'
					: STATES.slice(1).find((s) => w.rows.some((row) => row.state === s)),
		}))
		.sort((a, b) => STATES.indexOf(a.state) - STATES.indexOf(b.state));
}

function mostCommonVersion(workers) {
	const versions = new Map();
	workers
		.filter((w) => w.version)
		.forEach((w) => versions.set(w.version, (versions.get(w.version) ?? 0) + 1));
	return [...versions].sort((a, b) => b[1] - a[1])[0]?.[0];
}

function summaryTiles(workers, queues, version) {
	const liveWorkers = workers.filter((w) => w.state !== 'silent');
	const all = sum(liveWorkers, (w) => w.total_slots);
	const used = sum(liveWorkers, (w) => Math.min(w.jobs, w.total_slots));
	const serving = liveWorkers.flatMap((w) => w.rows).filter((row) => row.state !== 'draining');
	const served = new Set(serving.map((row) => row.queue));
	const unservedQueues = queues.filter((q) => !served.has(q.queue)).map((q) => q.queue);
	const others = liveWorkers.filter((w) => w.version && w.version !== version);
	return h(
		'section',
		{ class: 'panel tiles', 'data-key': 'tiles' },
		tile(
			'Responding',
			formatNumber(liveWorkers.length),
			`of ${pluralize(workers.length, 'worker', workers[0].more)}`,
			segmentedMeter('completed', liveWorkers.length, workers.length, 'critical'),
		),
		all > 0
			? tile(
					'Slots in use',
					formatNumber(used),
					`of ${pluralize(all, 'slot')}`,
					meter('active', used / all),
				)
			: tile(
					'Active jobs',
					formatNumber(sum(liveWorkers, (w) => w.jobs)),
					'',
					'No worker has reported its slots',
				),
		tile(
			'Queues with a worker',
			formatNumber(queues.length - unservedQueues.length),
			`of ${pluralize(queues.length, 'queue')}`,
			unservedQueues.length > 0
				? `No worker for ${formatList(unservedQueues)}`
				: segmentedMeter('completed', queues.length, queues.length),
		),
		version
			? tile(
					'Versions',
					formatNumber(liveWorkers.filter((w) => w.version === version).length),
					`of ${formatNumber(liveWorkers.length)} on ${version}`,
					others.length > 0 &&
						`On other versions: ${formatList(others.map((w) => w.worker))}`,
				)
			: tile('Versions', '–', 'not reported', 'Set JOBQ_APP_VERSION on your workers'),
	);
}

const STATUS = {
	silent: () => badge('critical', 'Silent'),
	draining: () => badge('warning', 'Draining', 'delayed'),
	busy: () => stateLabel('active', 'Busy'),
	idle: () => stateLabel('ready', 'Idle'),
};

function workerButtons(w) {
	const held = w.rows.filter((row) => row.jobs > 0);
	const managed = held.filter((row) => hasPrivilege(row.queue, 'manage'));
	const jobs = managed.length > 0 ? managed : held;
	if (w.library === 'executor' || held.some((row) => runsCommands(row.queue))) return null;
	return [
		jobs.length > 0 &&
			fixButton(
				{
					fix_function: 'end_leases',
					queue: jobs[0].queue,
					as_of: w.as_of,
					jobs: sum(jobs, (row) => row.jobs),
					fix_arguments: JSON.stringify({
						worker: w.worker ?? '',
						queue: jobs.length === 1 ? jobs[0].queue : '*',
					}),
				},
				'plain',
			),
		w.worker && drainButton(w.worker, [w], 'plain'),
	];
}

// Points out the hosts that fail far more often than others, with a button to drain each one.
function failingHostsPanel({ failureStats, rows }) {
	const hostRow = ({ host, queues, rate, otherRate, exact }, i) => {
		const [status, button] = hostStatus(host, rows, i === 0 ? 'primary' : '');
		const percent = (part) => (exact || part === 0 ? '' : 'about ') + formatPercent(part);
		return reasonRow(
			'warning',
			`Jobs fail far more often on ${host}.`,
			[
				`In the last hour, ${percent(rate)} of its attempts in ${formatList(queues)} `,
				`failed, compared with ${percent(otherRate)} elsewhere. ${status} `,
				h('a', { class: 'link', href: failuresUrl(host) }, 'View failures'),
			],
			button,
		);
	};
	const hosts = failingHosts(failureStats).slice(0, 5);
	return (
		hosts.length > 0 &&
		h('section', { class: 'panel', 'data-key': 'hosts' }, hosts.map(hostRow))
	);
}

function failureLink(w, suffix = '') {
	const count = colored('warning', formatEstimate(w.failed, w.failed_is), suffix);
	return w.failed > 0 && (w.worker ? h('a', { href: failuresUrl(w.worker) }, count) : count);
}

function workerTable(workers, version, at) {
	const age = (time) => epochSeconds(at) - epochSeconds(time);
	const tone = (w) => (w.state === 'silent' ? 'critical' : 'active');
	const heartbeat = (w) =>
		w.state === 'silent'
			? colored('critical', relativeTime(w.heartbeat, at))
			: orDash(relativeTime(w.heartbeat, at));
	return table(
		'Workers',
		[
			{
				head: 'Worker',
				main: true,
				cell: (w) => [
					nameLabel(w.worker) ?? faint('unnamed'),
					mobileOnly(failureLink(w, ' failed')),
				],
			},
			{ head: 'Status', cell: (w) => [STATUS[w.state](), mobileOnly(heartbeat(w))] },
			{
				head: 'Queues',
				class: 'list wide',
				cell: (w) => [
					w.rows
						.slice(0, MAX_QUEUES)
						.map((row, i) => [
							i > 0 && ', ',
							nameLabel(row.queue, queueUrl(row.queue), 'link'),
						]),
					w.rows.length > MAX_QUEUES && faint(` and ${w.rows.length - MAX_QUEUES} more`),
				],
			},
			{
				head: 'Slots',
				class: 'num tight limited wide',
				cell: (w) => withLimit(formatNumber(w.jobs), w.total_slots),
			},
			{
				head: 'Slots in use',
				hide: true,
				class: 'roomy',
				cell: (w) => w.total_slots && slotMeter(tone(w), w.jobs, w.total_slots),
			},
			completedColumn('optional'),
			{
				head: h('span', { title: 'Failed attempts in the last hour' }, 'Failed/h'),
				class: 'num wide',
				cell: (w) => orDash(failureLink(w)),
			},
			{
				head: 'Longest job',
				class: 'num wide',
				cell: (w) => orDash(w.oldest && formatDuration(age(w.oldest))),
			},
			{ head: 'Heartbeat', class: 'num wide', cell: heartbeat },
			{
				head: 'Version',
				class: 'apart wide',
				cell: (w) => [
					orDash(
						w.version && [
							nameLabel(w.version, null, 'mono'),
							w.version !== version && [' ', colored('warning', 'differs')],
						],
					),
					w.library && h('div', { class: 'faint second-line' }, nameLabel(w.library)),
				],
			},
			{
				head: 'Uptime',
				class: 'num optional',
				cell: (w) =>
					orDash(w.started_at && w.state !== 'silent' && formatAge(age(w.started_at))),
			},
			actionColumn(workerButtons, 'stacked crowded'),
		],
		workers,
		(w) => `worker ${w.worker}`,
	);
}

export default {
	title: 'Workers',
	requiredAccess: 'watches',
	async load() {
		const [workers, recentStats, failureStats] = await Promise.all([
			fetchRows('workers'),
			fetchCached('job_stats', { per: 'worker', period: STATS_WINDOW_SECONDS }),
			fetchCached('job_stats', { per: 'worker', period: 3600 * FAILURE_HOURS }),
		]);
		return {
			rows: workers.rows,
			workers: workers.rows,
			recentStats: recentStats.rows,
			failureStats: failureStats.rows,
		};
	},
	draw(data) {
		const { at, problems, queues, rows } = data;
		const workers = groupByWorker(data);
		const version = mostCommonVersion(workers.filter((w) => w.state !== 'silent'));
		const workerProblems = problems.filter((p) =>
			['silent_worker', 'no_worker', 'no_handler', 'partial_handler', 'no_executor'].includes(
				p.kind,
			),
		);
		const counts = ['busy', 'idle', 'draining', 'silent'].map((s) => [
			workers.filter((w) => w.state === s).length,
			s,
		]);
		const summary = counts.map(([n, s]) => n > 0 && `${formatCapped(n, rows[0].more)} ${s}`);
		return [
			pageHeader(at, 'Workers', joinWithDots(...summary)),
			restartNotice(
				data,
				'Idle workers are listed again once they reconnect.',
				REPORT_SECONDS,
			),
			failingHostsPanel(data),
			workerProblems.length > 0 &&
				h(
					'section',
					{ class: 'panel', 'data-key': 'problems' },
					h('h2', { class: 'unseen' }, 'Needs attention'),
					problemList(workerProblems.slice(0, 5), data),
				),
			workers.length > 0 &&
				summaryTiles(
					workers,
					queues.filter((q) => q.watches && !q.runs_commands),
					version,
				),
			panel(
				{
					heading: 'All workers',
					about: workers.length > 0 && 'sorted by status',
				},
				workers.length > 0
					? workerTable(workers, version, at)
					: emptyState(
							'ready',
							'No workers are running.',
							'Workers that use a jobq library appear here at startup. ' +
								'Plain SQL workers appear while they have active jobs.',
						),
				rows[0]?.more && h('footer', null, 'There are too many workers to list them all.'),
			),
		];
	},
};
