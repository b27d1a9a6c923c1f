// One queue: why its jobs wait, how much of its limits it uses, its times, and its jobs.

import { button, withheld } from './actions.js';
import { valuesOf } from './addresses.js';
import { call, callSeldom, lacks } from './api.js';
import { h } from './dom.js';
import { ABOUT, enqueued, fixButton } from './fixes.js';
import {
	emptyIn,
	growth,
	loadFlows,
	loadNames,
	rangeSwitch,
	throughputChart,
	timeChart,
} from './flow.js';
import {
	ago,
	count,
	duration,
	listed,
	number,
	per,
	percent,
	rounded,
	sentence,
	span,
	sum,
} from './format.js';
import { busiestGroups, heldFor, keepsLately, LATELY, loadBusiest } from './groups.js';
import { jobList, loadJobs } from './jobs.js';
import { namePanel } from './names.js';
import { actions, crumb, joined, meter, reason, segments, tile, title } from './parts.js';
import { detailOf, titleOf } from './problems.js';

// In a table, the button is only an icon, and asks for no reason.
export function pauseButton({ queue, paused }, bare) {
	const action = { values: { queue }, queue, bare, style: bare && 'plain' };
	if (paused) {
		return button(bare ? `Resume ${queue}` : 'Resume', {
			...action,
			call: 'resume_queue',
			icon: 'play',
			done: `Resumed queue ${queue}.`,
		});
	}
	return button(bare ? `Pause ${queue}` : 'Pause', {
		...action,
		call: 'pause_queue',
		icon: 'pause',
		done: `${queue} is paused. Its active jobs will finish.`,
		...(!bare && {
			ask: `Pause ${queue}?`,
			about:
				'No jobs will start until you resume the queue. Active jobs will finish, ' +
				'and you can still enqueue new ones.',
			inputs: [
				{ label: 'Reason', hint: 'optional, shown to other users', name: 'reason' },
			],
		}),
	});
}

function enqueueButton({ queue }) {
	return button('Enqueue', {
		call: 'enqueue',
		values: { queue },
		queue,
		icon: 'plus',
		ask: `Enqueue a job in ${queue}`,
		done: id => {
			location.hash = `#job/${id}`;
			return enqueued(id);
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

// The fields for the rate limit of a queue or a group.
export const rateInputs = ({ rate_limit, rate_interval }) => [
	{
		label: 'Jobs per interval',
		hint: 'weighted by job cost',
		name: 'rate_limit',
		value: rate_limit,
		type: 'number',
		min: 1,
	},
	{ label: 'Interval', hint: 'such as 1 min', name: 'rate_interval', value: rate_interval },
];

function limitsButton(q) {
	return button('Edit limits', {
		call: 'alter_queue',
		values: { queue: q.queue },
		queue: q.queue,
		yes: 'Save',
		ask: `Edit limits for ${q.queue}`,
		about: 'Leave a field empty for no limit.',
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

// Deletes all jobs in the state that is shown, but no more than the question says.
function purgeButton(q, state) {
	const total = q[state];
	const jobs = count(total, `${state} job`);
	return (
		total > 0 &&
		state !== 'active' &&
		button('Purge', {
			call: 'purge_queue',
			values: { queue: q.queue, states: [state] },
			queue: q.queue,
			total,
			style: 'danger',
			icon: 'trash',
			ask: `Delete ${jobs} from ${q.queue}?`,
			about: `Filters are ignored. ${ABOUT.delete}`,
			yes: `Delete ${jobs}`,
			done: n => `Deleted ${count(n, 'job')}.`,
		})
	);
}

// Why jobs wait: the problems of the queue, the other reasons of the server, and groups at their
// limit.
function whyJobsWait(q, { problems, reasons, groups, moreGroups, groupsAge, workers }) {
	const own = problems.filter(p => p.queue === q.queue && p.waiting).slice(0, 3);
	const others = reasons.filter(
		r => !own.some(p => p.kind === r.kind || p.kind === 'silent_worker'),
	);
	const full = groups.filter(g => g.state === 'full' && g.ready > 0);
	const rows = [
		...own.map((p, i) =>
			reason(
				p.severity,
				p.summary ? titleOf(p) : `${titleOf(p)}.`,
				detailOf(p, workers),
				fixButton(p, i === 0 ? 'primary' : ''),
			),
		),
		...others.map(r =>
			reason('notice', sentence(r.message), null, fixButton({ ...r, queue: q.queue })),
		),
	];
	if (full.length > 0 && others.length === 0) {
		const [they, their] = full.length === 1 ? ['is', 'its'] : ['are', 'their'];
		const held = count(sum(full, g => g.ready), 'job', moreGroups);
		const keys = listed(full.map(g => g.group_key));
		rows.unshift(
			reason(
				'notice',
				`${held} must wait because ${keys} ${they} at ${their} concurrency limit.`,
				`Other groups are not affected. Counted ${ago(groupsAge)}.`,
			),
		);
	}
	if (rows.length === 0 && !q.reads && q.group_concurrency && q.ready > 0)
		return reason('notice', 'Ready jobs are waiting for workers or a group limit.');
	return rows.length > 0
		? rows
		: reason(
				'completed',
				q.ready > 0 ? 'No limit is holding back ready jobs.' : 'No jobs are waiting for a worker.',
				q.ready > 0 && 'They will start as workers become available.',
			);
}

function concurrencyTile(q, workers) {
	const slots = q.concurrency ?? (workers.every(w => w.slots) ? sum(workers, w => w.slots) : 0);
	return slots > 0
		? tile(
				'Concurrency',
				number(q.active),
				`of ${count(slots, q.concurrency ? 'slot' : 'worker slot')}`,
				segments('active', q.active, slots),
			)
		: tile('Concurrency', number(q.active), 'active', 'No limit');
}

// The server does not count what has started, so this shows the cost of the jobs that have
// completed. A few minutes say nothing about a limit with a longer interval.
function rateTile(q, lately) {
	if (!q.rate_limit)
		return tile('Rate limit', 'None', '', 'Jobs start as fast as workers claim them');
	const [limit, unit] = [number(q.rate_limit), `cost units${per(q.rate_seconds)}`];
	const part = (lately[0]?.all_costs ?? 0) / LATELY / (q.rate_limit / q.rate_seconds);
	return q.reads && keepsLately(q) && q.rate_seconds <= LATELY
		? tile(
				'Rate limit',
				`${lately[0]?.exact === false ? 'about ' : ''}${percent(part)}`,
				`of ${limit} ${unit}`,
				meter('active', part),
				`Based on jobs completed in the last ${span(LATELY)}`,
			)
		: tile('Rate limit', limit, unit, 'Each job costs 1 unit by default');
}

function groupTile({ groups, moreGroups, groupsAge }) {
	const full = groups.filter(g => g.state === 'full').length;
	return tile(
		'Limit per group',
		number(full),
		`of ${moreGroups ? 'the busiest ' : ''}${count(groups.length, 'group')} at their limit`,
		groups.length > 0 && segments('warning', full, groups.length),
		`Counted ${ago(groupsAge)}`,
	);
}

function workerTile(q, all, up) {
	if (!q.watches) return tile('Workers', '–', '', 'Your role cannot view workers');
	return all.length === 0
		? tile('Workers', '0', 'found', 'No active or registered workers')
		: tile(
				'Workers',
				number(up.length),
				`of ${number(all.length)} responding`,
				segments('completed', up.length, all.length, 'critical'),
			);
}

function backlogTile(q, f, held) {
	const left = emptyIn(f, q.ready);
	const more = q.ready > 0 && growth(f) > 0 && `Growing by about ${rounded(growth(f))} per minute`;
	return tile(
		'Backlog',
		number(q.ready),
		held !== null
			? `ready, blocked in a group for ${span(held)}`
			: `ready${q.oldest === null ? '' : `, oldest waiting ${span(q.oldest)}`}`,
		left ? `Empty in about ${span(left)} at this rate` : more,
	);
}

export default {
	title: 'Queue',
	menu: 'overview',
	// Another state or page of the same queue keeps the place on the screen.
	place: queue => queue,
	async load(queue, state, query) {
		const reads = !lacks(queue, 'reads');
		const [jobs, reasons, workers, flows, names, groups] = await Promise.all([
			reads && loadJobs(queue, state || 'all', valuesOf(query)),
			lacks(queue, 'watches') ? {} : call('explain_queue', { queue }),
			callSeldom('workers', { queue }),
			loadFlows(queue),
			reads && loadNames(queue),
			reads ? loadBusiest(queue) : { groups: [], lately: [] },
		]);
		return {
			jobs,
			reasons: reasons.rows,
			workers: workers.rows,
			...flows,
			names,
			...groups,
		};
	},
	draw(data, queue, state, query) {
		const { at, queues, workers, flows, minutes, names, lately } = data;
		const q = queues.find(one => one.queue === queue);
		const f = flows.get(queue);
		const up = workers.filter(w => w.state !== 'silent');
		const heading = [crumb('Queues', '#overview'), queue];
		if (!q)
			return [
				title(at, heading),
				jobList({ queue }, state || 'all', valuesOf(query), data),
			];
		return [
			title(
				at,
				heading,
				joined(
					q.watches && count(up.length, 'worker', workers[0]?.more),
					`${count(q.max_attempts, 'attempt')} per job`,
					`lease ${duration(q.lease)}`,
				),
				rangeSwitch(),
				actions(
					enqueueButton(q),
					limitsButton(q),
					pauseButton(q),
					purgeButton(q, state || 'all'),
				),
			),
			h(
				'section',
				{ class: 'panel', 'data-key': 'limits' },
				q.watches && whyJobsWait(q, data),
				h(
					'div',
					{ class: 'tiles' },
					concurrencyTile(q, up),
					rateTile(q, lately),
					q.group_concurrency && q.reads
						? groupTile(data)
						: workerTile(q, workers, up),
					backlogTile(q, minutes.get(queue), heldFor(q, data)),
				),
			),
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
					busiestGroups(q, data),
				),
			q.reads
				? jobList(q, state || 'all', valuesOf(query), data)
				: withheld(q.watches ? 'jobs' : 'jobs, workers and problems', [q]),
		];
	},
};
