// The Failures screen: a period's failed attempts by error and job name, including those of jobs
// that have since recovered.
//
// The URL holds the filters: queue, name (or unnamed), worker (or host), error_text, error_hash,
// and either since and until, or the number of hours up to now.

import { viewButton } from './actions.js';
import { parseQuery, queueSelect, queueUrl, screenUrl } from './urls.js';
import { fetchCached, fetchRows, runsCommands, session } from './api.js';
import { bulkButton, bulkButtons } from './bulk.js';
import { chartPanel } from './charts.js';
import { nameCell } from './commands.js';
import { h } from './dom.js';
import { failedJobs, groupKey, newScan, scanRound } from './failure-scan.js';
import { mergeDeploys, restartMarker } from './flow.js';
import {
	describePeriod,
	epochSeconds,
	formatCompact,
	formatDuration,
	formatList,
	formatNumber,
	formatPercent,
	fromLocalInput,
	sum,
	timeElement,
	toLocalInput,
	zone,
} from './format.js';
import { hostStatus } from './hosts.js';
import {
	actionColumn,
	code,
	colored,
	EARLIER_ROUNDS,
	emptyState,
	faint,
	field,
	jobLink,
	jobName,
	mobileOnly,
	nameLabel,
	orDash,
	pageHeader,
	panel,
	reasonRow,
	stateLabel,
	table,
} from './components.js';

const PRESETS = { 1: '1 hour', 24: '24 hours', 168: '7 days' };
const DEFAULT_HOURS = '24';
const BUCKET_SECONDS = [1, 5, 15, 60, 300, 900, 3600, 3 * 3600, 6 * 3600, 86400];
const MAX_BUCKETS = 120;
const MAX_GROUPS = 100;
const DOMINANT_SHARE = 0.75; // name a host if it has this share of a group's failures

// The chart's series, one for each eventual outcome of a job that failed.
const OUTCOMES = [
	{ label: 'Dead', tone: 'dead', states: ['dead'] },
	{ label: 'Unfinished', tone: 'warning', states: ['unfinished'] },
	{ label: 'Recovered', tone: 'completed', style: 'soft', states: ['completed'] },
	{ label: 'Cancelled or expired', tone: 'cancelled', states: ['cancelled', 'expired'] },
];

let scanToResume = null; // the scan that the next load() continues

const failuresUrl = (values) => screenUrl('failures', values);

const presetHours = (values) =>
	Object.hasOwn(PRESETS, values.hours) ? values.hours : DEFAULT_HOURS;

// Converts the URL's values to the statement's arguments. Returns null if the period is invalid.
function buildFilter(values, now) {
	const until = epochSeconds(values.until ?? now);
	const since = values.since ? epochSeconds(values.since) : until - 3600 * presetHours(values);
	if (!(since < until)) return null;
	const shortest = (until - since) / MAX_BUCKETS;
	return {
		since,
		until,
		step:
			BUCKET_SECONDS.find((step) => step >= shortest) ?? 86400 * Math.ceil(shortest / 86400),
		name: values.unnamed ? null : values.name,
		worker: values.worker,
		error_text: values.error_text,
		error_hash: values.error_hash,
	};
}

// Formats a count as "N+" if it is a lower bound, or "about N" if it is approximate.
function formatScanCount(scan, n) {
	if (scan.cursors || (scan.truncated && scan.requests > 1)) return `${formatNumber(n)}+`;
	return scan.approximate ? `about ${formatNumber(n)}` : formatNumber(n);
}

const pluralizeScanCount = (scan, n, thing) =>
	`${formatScanCount(scan, n)} ${thing}${n === 1 ? '' : 's'}`;

const periodText = ({ since, until }) => describePeriod(since * 1000, until * 1000);

const errorText = (row) => (session.payloads ? row.error || '(no error message)' : row.error_hash);

// Describes the matching jobs for bulkButton(). `example` is a group of failures that matches the
// filter, and supplies the error text to display.
function bulkSelection(queues, filter, example) {
	const named = filter.name ? `jobs named ${filter.name}` : 'jobs';
	const jobs = filter.name === null ? 'unnamed jobs' : named;
	const conditions = [
		`${jobs} in ${formatList(queues)} that failed ${periodText(filter)}`,
		filter.worker && `on ${filter.worker}`,
		filter.error_hash && `with an error like “${errorText(example)}”`,
		filter.error_text && `with “${filter.error_text}” in the error`,
	];
	return {
		queues,
		description: conditions.filter(Boolean).join(', '),
		pages: () => failedJobs(queues, filter),
	};
}

function presetSwitch(values) {
	const chosen = !values.since && !values.until && presetHours(values);
	return h(
		'div',
		{ class: 'switch', role: 'group', 'aria-label': 'Time range' },
		Object.entries(PRESETS).map(([hours, label]) =>
			h(
				'button',
				{
					type: 'button',
					'aria-pressed': String(hours === chosen),
					onAction: () => {
						location.hash = failuresUrl({ ...values, hours, since: '', until: '' });
					},
				},
				label,
			),
		),
	);
}

// Applies the filter form. A preset range stays relative to now, unless the user edited a time.
function submitFilters(form, values) {
	const { since, until, ...rest } = Object.fromEntries(new FormData(form));
	const edited = [form.elements.since, form.elements.until].some(
		(input) => fromLocalInput(input.value) !== fromLocalInput(input.defaultValue),
	);
	const period = edited && { since: fromLocalInput(since), until: fromLocalInput(until) };
	location.hash = failuresUrl({ ...values, unnamed: '', ...rest, ...period });
}

function filterPanel(values, filter, queues) {
	const time = (label, key) =>
		h(
			'label',
			{ class: 'field time' },
			label,
			h('input', {
				type: 'datetime-local',
				name: key,
				step: 1,
				value: filter && toLocalInput(filter[key] * 1000),
			}),
		);
	const clear = (label, key) =>
		values[key] &&
		h('a', { class: 'link', href: failuresUrl({ ...values, [key]: '' }) }, label);
	return h(
		'section',
		{ class: 'panel toolbar', 'data-key': 'filters' },
		h(
			'form',
			{
				'data-own': `${location.hash} ${zone}`,
				onSubmit: (form) => submitFilters(form, values),
			},
			time('From', 'since'),
			time('To', 'until'),
			queueSelect(queues, values.queue),
			field('Job name', { name: 'name', value: values.name }),
			field('Worker or host', { name: 'worker', value: values.worker }),
			session.payloads &&
				field('Error contains', { name: 'error_text', value: values.error_text }),
			h('button', { class: 'button' }, 'Find'),
		),
		clear('Show all errors', 'error_hash'),
		clear('Show all job names', 'unnamed'),
	);
}

// Warns if the period extends further back than a queue's retention setting.
function retentionNotice(scan, queues, setting, jobs) {
	const age = Math.floor(epochSeconds(scan.startedAt) - scan.filter.since);
	const affected = queues.filter(
		(q) => scan.queues.includes(q.queue) && age > (q[setting] ?? Infinity),
	);
	if (affected.length === 0) return null;
	const retentions = affected.map(
		(q) => `${q.queue} (${q[setting] ? formatDuration(q[setting]) : 'none'})`,
	);
	return reasonRow(
		'notice',
		`Failures of ${jobs} may no longer be retained.`,
		`This period goes back further than the ${setting} setting of ${formatList(retentions)}.`,
	);
}

function partialNotice(scan) {
	const resume = (refresh) => {
		scanToResume = scan;
		refresh();
	};
	return reasonRow(
		'warning',
		'These results are partial.',
		`There are more failures to examine in ${formatList(Object.keys(scan.cursors))}, so the ` +
			'counts are lower bounds and later failures may be missing. Retry, Cancel and Delete ' +
			'still find every matching job.',
		viewButton('Continue counting', resume),
	);
}

function workerNotice(worker, workers) {
	const [status, button] = hostStatus(worker, workers);
	return reasonRow('notice', `Showing failures on ${worker}.`, status, button);
}

function notices({ scan, queues, workers }) {
	const all = [
		scan.filter.worker && workerNotice(scan.filter.worker, workers),
		scan.cursors && partialNotice(scan),
		retentionNotice(scan, queues, 'keep_completed', 'jobs that recovered'),
		retentionNotice(scan, queues, 'keep_dead', 'dead jobs'),
	];
	return all.some(Boolean) && h('section', { class: 'panel', 'data-key': 'notices' }, all);
}

function failureChart({ scan, flows, queues }, values) {
	const { since, until, step } = scan.filter;
	const first = Math.floor(since / step);
	const length = Math.max(2, Math.ceil(until / step) - first);
	const series = OUTCOMES.map(({ states, ...appearance }) => {
		const counts = Array(length).fill(0);
		for (const { bucket, job_state, attempts } of scan.buckets) {
			if (states.includes(job_state)) counts[bucket - first] += attempts;
		}
		const total = pluralizeScanCount(scan, sum(counts, Number), 'attempt');
		return { ...appearance, shape: 'bars', values: counts, total };
	});
	return chartPanel(
		'Failed attempts',
		`per ${formatDuration(step)}, by job outcome. Click or drag to zoom in`,
		{
			times: Array.from({ length }, (_, i) => (first + i) * step),
			series: series.filter((s) => s.values.some(Boolean)),
			format: formatNumber,
			tick: (n) => (Number.isInteger(n) ? formatCompact(n) : ''),
			filters: values,
			restart: restartMarker(queues),
			deploys: mergeDeploys(flows).filter(
				({ at }) => epochSeconds(at) >= since && epochSeconds(at) < until,
			),
			summary: true,
		},
	);
}

function groupTable(scan, groups, values) {
	const soFar = scan.cursors ? ' found' : '';
	const jobs = (tone, n) => orDash((n > 0 || soFar) && colored(tone, formatScanCount(scan, n)));
	const errorLink = (g) =>
		h(
			'a',
			{ href: failuresUrl({ ...values, error_hash: g.error_hash }), title: g.error },
			code(errorText(g)),
		);
	const nameLink = (g) =>
		jobName(
			g.name ?? (runsCommands(g.queue) ? 'SQL command' : '(no name)'),
			failuresUrl({ ...values, name: g.name, unnamed: !g.name }),
			'link',
		);
	// Each command has a new process, which says nothing about why it failed.
	const hostsOf = (g) => (runsCommands(g.queue) ? [] : [...(scan.hosts.get(groupKey(g)) ?? [])]);
	const dominantHost = (g) => {
		const hosts = hostsOf(g);
		const [host, attempts] = hosts.find(([, n]) => n >= DOMINANT_SHARE * g.attempts) ?? [];
		return (
			host && {
				link: nameLabel(host, failuresUrl({ ...values, worker: host }), 'link'),
				share: formatPercent(attempts / g.attempts),
			}
		);
	};
	const hostCell = (g) => {
		const host = dominantHost(g);
		if (host) return [host.link, h('div', null, faint(`${host.share} of failures`))];
		return hostsOf(g).length > 0 && faint('various');
	};
	const retry = (g) => {
		const filter = { ...scan.filter, name: g.name, error_hash: g.error_hash };
		const offered = g.dead + g.unfinished > 0 || Boolean(scan.cursors);
		return offered && bulkButton('retry', bulkSelection([g.queue], filter, g), 'Retry');
	};
	const summary = (g) => [
		nameLink(g),
		` in ${g.queue}: ${pluralizeScanCount(scan, g.jobs, 'job')}, `,
		`${formatScanCount(scan, g.dead)} dead, `,
		describePeriod(g.first_at, g.last_at),
		dominantHost(g) && [', ', dominantHost(g).share, ' on ', dominantHost(g).link],
	];
	return table(
		'Failures by error and job name',
		[
			{
				head: 'Latest error',
				class: 'error',
				main: true,
				cell: (g) => [errorLink(g), mobileOnly(summary(g))],
			},
			{
				head: 'Job name and queue',
				class: 'wide',
				cell: (g) => [
					nameLink(g),
					h('div', null, nameLabel(g.queue, queueUrl(g.queue), 'faint')),
				],
			},
			{ head: 'Worker', class: 'wide', cell: (g) => orDash(hostCell(g)) },
			{ head: 'Attempts', class: 'num wide', cell: (g) => formatScanCount(scan, g.attempts) },
			{ head: 'Jobs', class: 'num wide', cell: (g) => formatScanCount(scan, g.jobs) },
			{
				head: 'Recovered',
				class: 'num optional',
				cell: (g) => jobs('completed', g.completed),
			},
			{
				head: 'Unfinished',
				class: 'num optional',
				cell: (g) => jobs('warning', g.unfinished),
			},
			{ head: 'Dead', class: 'num wide', cell: (g) => jobs('dead', g.dead) },
			{ head: `First${soFar}`, class: 'num wide date', cell: (g) => timeElement(g.first_at) },
			{ head: `Last${soFar}`, class: 'num wide date', cell: (g) => timeElement(g.last_at) },
			actionColumn(retry),
		],
		groups,
		groupKey,
	);
}

function groupPanel(scan, values) {
	const groups = [...scan.groups.values()].sort(
		(a, b) => b.attempts - a.attempts || groupKey(a).localeCompare(groupKey(b)),
	);
	const buttons = bulkButtons(bulkSelection(scan.queues, scan.filter, groups[0]));
	return panel(
		{ heading: 'By error and job name', aside: h('div', { class: 'actions push' }, buttons) },
		groupTable(scan, groups.slice(0, MAX_GROUPS), values),
		h(
			'footer',
			null,
			'Errors that differ only in numbers and addresses are grouped, ',
			'and the latest is shown. Click an error or a worker to filter by it.',
			groups.length > MAX_GROUPS && ` Only the ${MAX_GROUPS} largest groups are listed.`,
			` ${EARLIER_ROUNDS}`,
		),
	);
}

function latestPanel(scan) {
	return panel(
		{
			heading: 'Jobs',
			about: scan.jobs > scan.latest.length && `the latest ${scan.latest.length} found`,
		},
		table(
			'Jobs that failed',
			[
				{ head: 'Job', main: true, cell: (job) => jobLink(job.id) },
				{ head: 'Name', cell: nameCell },
				{ head: 'Current state', cell: (job) => stateLabel(job.state) },
				{ head: 'Failures', class: 'num wide', cell: (job) => formatNumber(job.attempts) },
				{
					head: 'Error',
					class: 'apart clip wide',
					cell: (job) => faint(code(errorText(job))),
				},
				{ head: 'Failed', class: 'num wide', cell: (job) => timeElement(job.failed_at) },
			],
			scan.latest,
			(job) => job.id,
		),
	);
}

function emptyText(scan) {
	if (!scan) return 'Invalid time range. The start time must be before the end time.';
	return scan.cursors ? 'No failures found so far.' : 'No failures found in this period.';
}

export default {
	title: 'Failures',
	requiredAccess: 'reads',
	async load(query) {
		const earlier = scanToResume;
		scanToResume = null;
		const values = parseQuery(query);
		const { rows, at } = await fetchRows('queues', { queue: values.queue });
		const now = rows[0]?.clock ?? at;
		const queues = values.queue
			? [values.queue]
			: rows.filter((q) => q.reads).map((q) => q.queue);
		const filter = buildFilter(values, now);
		const scan = filter && (await scanRound(earlier ?? newScan(queues, filter, now)));
		const flows = (await fetchCached('flow', { queue: values.queue, hours: true })).rows;
		const workers = values.worker && (await fetchRows('workers')).rows;
		// A long scan is too expensive to repeat, and a refresh would discard its progress.
		return { scan, flows, workers, once: !scan || scan.requests > 1 || Boolean(scan.cursors) };
	},
	draw(data, query) {
		const { at, scan, queues } = data;
		const values = parseQuery(query);
		const summary =
			scan &&
			`${pluralizeScanCount(scan, scan.attempts, 'failed attempt')} across ` +
				`${pluralizeScanCount(scan, scan.jobs, 'job')}, ${periodText(scan.filter)}`;
		return [
			pageHeader(at, 'Failures', summary, presetSwitch(values)),
			filterPanel(values, scan?.filter, queues),
			scan && notices(data),
			scan?.attempts > 0
				? [failureChart(data, values), groupPanel(scan, values), latestPanel(scan)]
				: h(
						'section',
						{ class: 'panel' },
						emptyState('search', emptyText(scan), scan && EARLIER_ROUNDS),
					),
		];
	},
};
