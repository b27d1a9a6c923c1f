// The queue detail screen: why jobs are waiting, limit usage, charts and the job list.

import { actionButton, noAccessPanel } from './actions.js';
import { parseQuery } from './urls.js';
import { fetchCached, fetchRows, lacksAccess } from './api.js';
import { commandScheduleLink } from './commands.js';
import { h } from './dom.js';
import { enqueuedMessage, fixButton } from './fixes.js';
import {
	backlogGrowth,
	chartRestartNotice,
	loadFlows,
	loadNameStats,
	rangeSwitch,
	recordBacklogs,
	secondsToDrain,
	throughputChart,
	timeChart,
} from './flow.js';
import {
	formatAge,
	formatAgo,
	formatDuration,
	formatList,
	formatNumber,
	formatPercent,
	formatRounded,
	pluralize,
	rateSuffix,
	renderMessage,
	sum,
} from './format.js';
import {
	busiestGroupsPanel,
	loadBusiestGroups,
	rateInputs,
	retainsStatsWindow,
	secondsBlocked,
	STATS_WINDOW_SECONDS,
} from './groups.js';
import { jobList, loadJobs } from './jobs.js';
import { namePanel } from './name-stats.js';
import {
	breadcrumb,
	buttonGroup,
	joinWithDots,
	meter,
	pageHeader,
	reasonRow,
	segmentedMeter,
	tile,
} from './components.js';
import { problemButton, problemDetail, problemTitle, workersLink } from './problems.js';

// Returns a Pause or Resume button. The icon-only variant, used in tables, skips the dialog.
export function pauseButton({ queue, paused }, iconOnly) {
	const values = { queue, seen: { paused } };
	const action = { values, queue, iconOnly, style: iconOnly && 'plain' };
	if (paused) {
		return actionButton(iconOnly ? `Resume ${queue}` : 'Resume', {
			...action,
			call: 'resume_queue',
			icon: 'play',
			done: `Resumed queue ${queue}.`,
		});
	}
	return actionButton(iconOnly ? `Pause ${queue}` : 'Pause', {
		...action,
		call: 'pause_queue',
		icon: 'pause',
		done: `${queue} is paused. Its active jobs will finish.`,
		...(!iconOnly && {
			prompt: `Pause ${queue}?`,
			about:
				'No jobs will start until you resume the queue. Active jobs will finish, ' +
				'and you can still enqueue new ones.',
			inputs: [{ label: 'Reason', hint: 'optional, shown to other users', name: 'reason' }],
		}),
	});
}

function enqueueButton({ queue }) {
	return actionButton('Enqueue', {
		call: 'enqueue',
		values: { queue },
		queue,
		icon: 'plus',
		prompt: `Enqueue a job in ${queue}`,
		done: (id) => {
			location.hash = `#job/${id}`;
			return enqueuedMessage(id);
		},
		inputs: [
			{ label: 'Name', hint: 'selects the handler', name: 'name' },
			{ label: 'Payload', hint: 'JSON', name: 'payload', rows: 6, placeholder: '{}' },
			{ label: 'Group', hint: 'optional', name: 'group_key' },
			{ label: 'Delay', hint: 'optional, such as 10 min', name: 'delay' },
			{
				label: 'Priority',
				hint: 'lower numbers run first',
				name: 'priority',
				type: 'number',
				placeholder: '1000',
			},
		],
	});
}

function limitsButton(q) {
	const { concurrency, group_concurrency, rate_limit, rate_interval, rate_burst } = q;
	return actionButton('Edit limits', {
		call: 'alter_queue',
		values: {
			queue: q.queue,
			seen: { concurrency, group_concurrency, rate_limit, rate_interval, rate_burst },
		},
		queue: q.queue,
		confirmLabel: 'Save',
		prompt: `Edit limits for ${q.queue}`,
		about: [
			'Leave a field empty for no limit.',
			rate_burst && ` Removing the rate limit also removes its burst of ${rate_burst}.`,
		],
		done: `Updated the limits for ${q.queue}.`,
		inputs: [
			{
				label: 'Concurrent jobs',
				name: 'concurrency',
				value: q.concurrency,
				type: 'number',
				min: 1,
			},
			...rateInputs(q),
			{
				label: 'Burst',
				hint: 'jobs that can start at once after an idle period; empty for even spacing',
				name: 'rate_burst',
				value: rate_burst,
				type: 'number',
				min: 1,
			},
			...(q.group_concurrency
				? [
						{
							label: 'Concurrency per group',
							name: 'group_concurrency',
							value: q.group_concurrency,
							type: 'number',
							min: 1,
							required: true,
						},
					]
				: []),
		],
	});
}

// Explains why jobs wait or fail, based on the queue's problems, the explain_queue() output, and
// any groups that are at their concurrency limit.
function whyJobsWait(q, { problems, reasons, groups, moreGroups, groupsAge, workers }) {
	const queueProblems = problems
		.filter((p) => p.queue === q.queue && (p.waiting || p.severity !== 'notice'))
		.slice(0, 3);
	const others = reasons.filter(
		(r) => !queueProblems.some((p) => p.kind === r.kind || p.kind === 'silent_worker'),
	);
	const full = groups.filter((g) => g.state === 'full' && g.ready > 0);
	const rows = [
		...queueProblems.map((p, i) =>
			reasonRow(
				p.severity,
				p.summary ? problemTitle(p) : `${problemTitle(p)}.`,
				problemDetail(p, workers),
				problemButton(p, i === 0 ? 'primary' : ''),
			),
		),
		...others.map((r) =>
			reasonRow(
				'notice',
				renderMessage(r.message),
				r.kind === 'no_worker' && workersLink(),
				fixButton({ ...r, queue: q.queue }),
			),
		),
	];
	if (full.length > 0 && others.length === 0) {
		const [verb, their] = full.length === 1 ? ['is', 'its'] : ['are', 'their'];
		const held = pluralize(
			sum(full, (g) => g.ready),
			'job',
			moreGroups,
		);
		const keys = formatList(full.map((g) => g.group_key));
		rows.unshift(
			reasonRow(
				'notice',
				`${held} must wait because ${keys} ${verb} at ${their} concurrency limit.`,
				`Other groups are not affected. Counted ${formatAgo(groupsAge)}.`,
			),
		);
	}
	if (rows.length === 0 && q.runs_commands && q.ready === 0)
		return reasonRow('completed', 'No commands are waiting to start.');
	// A problem such as dead jobs doesn't explain why others are waiting.
	const unexplained =
		q.ready > 0 && rows.length === queueProblems.filter((p) => !p.waiting).length;
	const out = workers.filter((w) => w.state === 'draining' || w.state === 'silent').length;
	if (unexplained && !q.reads && q.group_concurrency) {
		rows.push(reasonRow('notice', 'Ready jobs are waiting for workers or a group limit.'));
	} else if (unexplained && !q.runs_commands && (out > 0 || workers.length === 0)) {
		const who =
			out > 0
				? `Draining or silent: ${out} of ${pluralize(workers.length, 'worker')}. `
				: 'No worker is active or registered. ';
		rows.push(
			reasonRow('notice', 'Ready jobs are waiting for a worker.', [who, workersLink()]),
		);
	}
	return rows.length > 0
		? rows
		: reasonRow(
				'completed',
				q.ready > 0
					? 'No limit is holding back ready jobs.'
					: 'No jobs are waiting for a worker.',
				q.ready > 0 && 'They will start as workers become available.',
			);
}

function concurrencyTile(q, workers) {
	if (q.runs_commands && !q.concurrency) {
		const limit = commandScheduleLink(q.queue)
			? 'Runs never overlap'
			: 'Up to half of jobq.max_commands';
		return tile('Concurrency', formatNumber(q.active), 'active', limit);
	}
	const usableSlots = (w) => (w.state === 'draining' ? w.jobs : w.slots);
	const slots = q.concurrency ?? (workers.every((w) => w.slots) ? sum(workers, usableSlots) : 0);
	return slots > 0
		? tile(
				'Concurrency',
				formatNumber(q.active),
				`of ${pluralize(slots, q.concurrency ? 'slot' : 'worker slot')}`,
				segmentedMeter('active', q.active, slots),
			)
		: tile(
				'Concurrency',
				formatNumber(q.active),
				'active',
				q.group_concurrency
					? `Up to ${formatNumber(q.group_concurrency)} per group`
					: 'No limit',
			);
}

// The server doesn't report job starts, so we estimate rate limit usage from the cost of recently
// completed jobs. That only works if the limit's interval fits within the statistics window, and
// the limit has applied throughout, which it evidently hasn't if the result exceeds it.
function rateTile(q, { recentStats, reasons }) {
	const groupLimit = formatNumber(q.group_rate_limit);
	const groupUnit = `cost units${rateSuffix(q.group_rate_seconds)} per group`;
	if (!q.rate_limit) {
		return groupLimit
			? tile('Rate limit', groupLimit, groupUnit, 'No limit for the queue as a whole')
			: tile('Rate limit', 'None', 'for the queue', 'Individual groups can have their own');
	}
	const alsoPerGroup = groupLimit ? `Also ${groupLimit} ${groupUnit}` : null;
	const [limit, unit] = [formatNumber(q.rate_limit), `cost units${rateSuffix(q.rate_seconds)}`];
	const utilization =
		(recentStats[0]?.all_costs ?? 0) / STATS_WINDOW_SECONDS / (q.rate_limit / q.rate_seconds);
	if (reasons.some((r) => r.kind === 'rate_limit') && q.ready > 0)
		return tile(
			'Rate limit',
			'At limit',
			`of ${limit} ${unit}`,
			meter('active', 1),
			alsoPerGroup,
		);
	return q.reads &&
		retainsStatsWindow(q) &&
		q.rate_seconds <= STATS_WINDOW_SECONDS &&
		utilization <= 1
		? tile(
				'Rate limit',
				`${recentStats[0]?.exact === false ? 'about ' : ''}${formatPercent(utilization)}`,
				`of ${limit} ${unit}`,
				meter('active', utilization),
				`Based on jobs completed in the last ${formatAge(STATS_WINDOW_SECONDS)}`,
				alsoPerGroup,
			)
		: tile('Rate limit', limit, unit, alsoPerGroup ?? 'Each job costs 1 unit by default');
}

function groupTile({ groups, moreGroups, groupsAge }) {
	const full = groups.filter((g) => g.state === 'full').length;
	return tile(
		'Limit per group',
		formatNumber(full),
		`of ${moreGroups ? 'the busiest ' : ''}${pluralize(groups.length, 'group')} at their limit`,
		groups.length > 0 && segmentedMeter('warning', full, groups.length),
		`Counted ${formatAgo(groupsAge)}`,
	);
}

function workerTile(q, all, liveWorkers) {
	if (q.runs_commands) {
		const schedule = commandScheduleLink(q.queue);
		const source = schedule ? ['From schedule ', schedule] : 'From enqueue_sql()';
		return tile('SQL commands run as', q.owner, '', h('small', null, source));
	}
	if (!q.watches) return tile('Workers', '–', '', 'Your role cannot view workers');
	const draining = all.filter((w) => w.state === 'draining').length;
	return all.length === 0
		? tile('Workers', '0', 'found', 'No active or registered workers')
		: tile(
				'Workers',
				formatNumber(liveWorkers.length),
				`of ${formatNumber(all.length)} responding`,
				segmentedMeter('completed', liveWorkers.length, all.length, 'critical'),
				draining > 0 && `${formatNumber(draining)} draining, and receiving no new jobs`,
			);
}

function backlogTile(q, data) {
	const [f, held] = [data.minutes.get(q.queue), secondsBlocked(q, data)];
	const isStopped = q.paused || data.reasons.some((r) => r.kind === 'no_worker');
	const left = !isStopped && secondsToDrain(f, q.ready);
	const more =
		q.ready > 0 &&
		backlogGrowth(f) > 0 &&
		`Growing by about ${formatRounded(backlogGrowth(f))} per minute`;
	return tile(
		'Backlog',
		formatNumber(q.ready),
		held !== null
			? `ready, blocked in a group for ${formatAge(held)}`
			: `ready${q.oldest === null ? '' : `, oldest waiting ${formatAge(q.oldest)}`}`,
		left ? `Empty in about ${formatAge(left)} at this rate` : more,
	);
}

export default {
	title: 'Queue',
	menu: 'overview',
	// Preserve the scroll position when switching tabs or pages within the same queue.
	place: (queue) => queue,
	anchor: (queue, state) => state && '[data-key=jobs]',
	async load(queue, state, query) {
		const reads = !lacksAccess(queue, 'reads');
		const [jobs, reasons, workers, flows, names, groups] = await Promise.all([
			reads && loadJobs(queue, state || 'all', parseQuery(query)),
			lacksAccess(queue, 'watches') ? {} : fetchRows('explain_queue', { queue }),
			fetchCached('workers', { queue }),
			loadFlows(queue),
			reads && loadNameStats(queue),
			reads ? loadBusiestGroups(queue) : { groups: [], recentStats: [] },
		]);
		return {
			jobs,
			reasons: reasons.rows ?? [],
			workers: workers.rows,
			...flows,
			names,
			...groups,
		};
	},
	draw(data, queue, state, query) {
		const { at, queues, workers, flows, names } = data;
		recordBacklogs(data);
		const q = queues.find((one) => one.queue === queue);
		const f = flows.get(queue);
		const liveWorkers = workers.filter((w) => w.state !== 'silent');
		const heading = [breadcrumb('Queues', '#overview'), queue];
		if (!q)
			return [
				pageHeader(at, heading),
				jobList({ queue }, state || 'all', parseQuery(query), data),
			];
		return [
			pageHeader(
				at,
				heading,
				joinWithDots(
					q.watches &&
						!q.runs_commands &&
						pluralize(liveWorkers.length, 'worker', workers[0]?.more),
					`${pluralize(q.max_attempts, 'attempt')} per job`,
					!q.runs_commands && `lease ${formatDuration(q.lease)}`,
				),
				rangeSwitch(),
				buttonGroup(!q.runs_commands && enqueueButton(q), limitsButton(q), pauseButton(q)),
			),
			h(
				'section',
				{ class: 'panel', 'data-key': 'limits' },
				q.watches && whyJobsWait(q, data),
				h(
					'div',
					{ class: 'tiles' },
					concurrencyTile(q, liveWorkers),
					rateTile(q, data),
					q.group_concurrency && q.reads
						? groupTile(data)
						: workerTile(q, workers, liveWorkers),
					backlogTile(q, data),
				),
			),
			chartRestartNotice(data),
			f &&
				h(
					'div',
					{ class: 'columns thirds', 'data-key': 'charts' },
					throughputChart([f]),
					timeChart('Wait time', 'from ready to started, log scale', f, 'wait'),
					timeChart('Run time', 'of completed jobs, log scale', f, 'run'),
				),
			q.reads &&
				h(
					'div',
					{ class: 'columns wide-left', 'data-key': 'statistics' },
					namePanel(names, [q]),
					busiestGroupsPanel(q, data),
				),
			q.reads
				? jobList(q, state || 'all', parseQuery(query), data)
				: noAccessPanel(q.watches ? 'jobs' : 'jobs, workers and problems', [q]),
		];
	},
};
