// Recent queue activity: charts, rates and slowdowns. A "flow" is a row from the "flow" statement,
// which holds one queue's time series in one-minute or one-hour buckets.

import { fetchCached } from './api.js';
import { chartPanel } from './charts.js';
import { reasonRow } from './components.js';
import { h } from './dom.js';
import {
	epochSeconds,
	formatCompact,
	formatDuration,
	formatMinute,
	formatNumber,
	formatRounded,
	formatTime,
	sum,
	timeRange,
} from './format.js';

const MIN_CHART_STEPS = 10; // charts show at least this many buckets, even just after startup
const ROLLOUT_SECONDS = 900; // how long a single deploy may take to reach all its queues
const SHOWN_SECONDS = 20; // a trend must agree with the backlogs shown during this time
let shownBacklogs = [];
let show48Hours = false; // the selected time range: 48 hours or 1 hour

export const rangeName = () => (show48Hours ? 'the last 48 hours' : 'the last hour');

export const rangeSeconds = () => (show48Hours ? 48 * 3600 : 3600);

// Describes the period that a flow covers. After a server restart, this can be shorter than the
// selected range.
export const coveredPeriod = (f) =>
	f.first_counted_at === f.began_at
		? rangeName()
		: `activity since ${formatMinute(f.first_counted_at)}`;

// Returns a queue whose statistics were lost with the server's shared memory, if there is one.
const findResetQueue = (queues) => queues.find((q) => q.reset_at);

// Returns a chart marker for the server's latest restart, if any queue is older than that.
export function restartMarker(queues) {
	const q = findResetQueue(queues);
	return q && { time: epochSeconds(q.reset_at), text: 'server restart' };
}

// Returns a notice if the server restarted in the last `seconds`. `effect` explains what that means
// for the screen.
export function restartNotice({ at, queues }, effect, seconds) {
	const q = findResetQueue(queues);
	if (!q || epochSeconds(at) - epochSeconds(q.reset_at) >= seconds) return null;
	// Crash recovery doesn't change the postmaster's start time, so it looks just like a failover.
	const event = q.reset_at_startup ? 'restarted' : 'restarted, failed over or was restored';
	return h(
		'section',
		{ class: 'panel', 'data-key': 'restart' },
		reasonRow('notice', `PostgreSQL ${event} at ${formatTime(q.reset_at)}.`, effect),
	);
}

export const chartRestartNotice = (data) =>
	restartNotice(
		data,
		[
			'Charts and rates are kept in memory, so they begin at that time. Earlier errors are ',
			'still listed under ',
			h('a', { class: 'link', href: '#failures' }, 'Failures'),
			'.',
		],
		rangeSeconds(),
	);

export function rangeSwitch() {
	return h(
		'div',
		{ class: 'switch', role: 'group', 'aria-label': 'Time range' },
		[false, true].map((value) =>
			h(
				'button',
				{
					type: 'button',
					'aria-pressed': String(show48Hours === value),
					onAction: (refresh) => {
						show48Hours = value;
						refresh();
					},
				},
				value ? '48 hours' : '1 hour',
			),
		),
	);
}

// Loads the time series for one queue or all queues. Returns two maps keyed by queue name:
// `minutes` has per-minute data for computing rates, and `flows` covers the selected range for the
// charts.
export async function loadFlows(queue) {
	const load = async (values) =>
		new Map((await fetchCached('flow', values)).rows.map((f) => [f.queue, f]));
	const minutes = await load({ queue, hours: false });
	return { minutes, flows: show48Hours ? await load({ queue, hours: show48Hours }) : minutes };
}

// Loads statistics by job name for the selected range.
export async function loadNameStats(queue) {
	const period = rangeSeconds();
	const { rows } = await fetchCached('job_stats', { queue, per: 'name', period });
	// Trim the empty buckets before the first job from the sparklines, much as the charts do.
	const starts = rows.map((row) => row.run_trend.findIndex((n) => n !== null));
	const first = Math.min(...starts.filter((i) => i >= 0));
	return rows.map((row) => ({
		...row,
		run_trend: row.run_trend.slice(Math.min(first, row.run_trend.length - MIN_CHART_STEPS)),
		slower: row.last_fast_at && slowerSince(row),
	}));
}

// Describes when a slowdown began, such as "since about 07:10" or "since 06:40–07:15".
function slowerSince({ last_fast_at, first_slow_at }) {
	const [from, to] = [epochSeconds(last_fast_at), epochSeconds(first_slow_at)];
	return to - from <= 120
		? `since about ${formatMinute(first_slow_at)}`
		: `since ${timeRange(last_fast_at, 60000 * Math.ceil(to / 60))}`;
}

// Returns how many minutes of data a bucket holds. A bucket is partial if the server started during
// it, or if it is still in progress.
function minutesCounted(f, step) {
	const start = epochSeconds(f.began_at) + step * f.step;
	const end = start + f.step * (step === f.ready.length - 1 ? f.elapsed : 1);
	return Math.max(0, end - Math.max(start, epochSeconds(f.first_counted_at))) / 60;
}

// Returns the jobs per minute for each bucket. We don't extrapolate from less than a minute of
// data.
export const rates = (f, name) =>
	f[name].map((n, i) => (n === null ? null : n / Math.max(1, minutesCounted(f, i))));

// Returns the average rate over the previous and current minutes. `f` must have one-minute buckets.
export function perMinute(f, name) {
	if (!f) return null;
	const steps = [f.ready.length - 2, f.ready.length - 1];
	const minutes = sum(steps, (i) => minutesCounted(f, i));
	return sum(steps, (i) => f[name][i]) / Math.max(1, minutes);
}

// Remembers the backlogs that a screen is about to show, for backlogGrowth().
export function recordBacklogs({ at, queues }) {
	const time = epochSeconds(at);
	shownBacklogs = shownBacklogs.filter((s) => s.time < time && s.time >= time - SHOWN_SECONDS);
	shownBacklogs.push({ time, ready: new Map(queues.map((q) => [q.queue, q.ready])) });
}

// Returns true if the backlogs that we have recently shown don't follow this growth per minute.
function contradictsShown(queue, growth) {
	const shown = shownBacklogs.filter((s) => s.ready.has(queue));
	if (shown.length < 2) return false;
	const change = shown.at(-1).ready.get(queue) - shown[0].ready.get(queue);
	const expected = (growth * (shown.at(-1).time - shown[0].time)) / 60;
	return change === 0 ? Math.abs(expected) >= 3 : change * growth < 0;
}

// Returns the backlog's recent growth in jobs per minute, or null if there is no clear trend. If
// the trend has reversed since the previous minute, only the current minute counts.
export function backlogGrowth(f) {
	const [before, middle, now] = f?.ready.slice(-3) ?? [null];
	if (before === null) return null;
	const hasReversed = (middle - before) * (now - middle) < 0;
	if (hasReversed && f.elapsed < SHOWN_SECONDS / 60) return null;
	const growth = hasReversed ? (now - middle) / f.elapsed : (now - before) / (1 + f.elapsed);
	return contradictsShown(f.queue, growth) ? null : growth;
}

// Estimates the seconds until the backlog is cleared, or returns null if it isn't shrinking.
export const secondsToDrain = (f, ready) =>
	ready > 0 && backlogGrowth(f) < 0 ? (60 * ready) / -backlogGrowth(f) : null;

// Drops the buckets from before the server started, but keeps at least MIN_CHART_STEPS in total.
export function trimBeforeStartup(f, values) {
	return values.slice(
		Math.min(
			f.ready.findIndex((n) => n !== null),
			f.ready.length - MIN_CHART_STEPS,
		),
	);
}

// Sums a series across several flows, bucket by bucket.
const sumFlows = (flows, values) =>
	flows.map(values).reduce((a, b) => a.map((n, i) => (n === null ? null : n + b[i])));

// Merges the flows' deploys, oldest first. A version rolled out to several queues is listed once.
export function mergeDeploys(flows) {
	const all = flows.flatMap((f) => f.deploys.map((deploy) => ({ ...deploy, queue: f.queue })));
	const merged = [];
	for (const { version, at, queue } of all.sort(
		(a, b) => epochSeconds(a.at) - epochSeconds(b.at),
	)) {
		const same = merged.findLast((deploy) => deploy.version === version);
		if (
			same &&
			!same.queues.has(queue) &&
			epochSeconds(at) - epochSeconds(same.at) < ROLLOUT_SECONDS
		)
			same.queues.add(queue);
		else merged.push({ version, at, queues: new Set([queue]) });
	}
	return merged;
}

function flowChart(heading, about, flows, options) {
	const [f] = flows;
	const deploys = mergeDeploys(flows).filter(
		({ at }) => epochSeconds(at) >= epochSeconds(f.began_at),
	);
	const times = f.ready.map((_, i) => epochSeconds(f.began_at) + i * f.step);
	const series = options.series.map((s) => ({ ...s, values: trimBeforeStartup(f, s.values) }));
	return chartPanel(heading, about, {
		...options,
		times: trimBeforeStartup(f, times),
		series,
		deploys,
		filters: flows.length === 1 ? { queue: f.queue } : {},
	});
}

export function throughputChart(flows, mark) {
	const values = (name) => sumFlows(flows, (f) => rates(f, name));
	return flowChart('Throughput', 'jobs per minute, latest is partial', flows, {
		format: formatRounded,
		tick: formatCompact,
		mark,
		series: [
			{ label: 'Enqueued', shape: 'line', tone: 'neutral', values: values('enqueued') },
			{
				label: 'Completed',
				shape: 'bars',
				tone: 'completed',
				style: 'soft',
				values: values('completed'),
			},
			{ label: 'Failed', shape: 'bars', tone: 'warning', values: values('failed') },
		],
	});
}

// Charts the two largest backlogs separately, and combines the remaining queues as "others".
export function backlogChart(flows, mark) {
	const sorted = flows.toSorted(
		(a, b) =>
			b.ready.at(-1) - a.ready.at(-1) || sum(b.ready, (n) => n) - sum(a.ready, (n) => n),
	);
	const parts = [sorted.slice(0, 1), sorted.slice(1, 2), sorted.slice(2)].filter(
		(part) => part.length > 0,
	);
	const unit = flows[0].step > 60 ? 'hour' : 'minute';
	return flowChart('Backlog', `ready jobs at the end of each ${unit}`, flows, {
		format: formatNumber,
		tick: formatCompact,
		mark,
		series: parts.map((part, i) => ({
			label: part.length === 1 ? part[0].queue : 'others',
			shape: 'area',
			tone: 'backlog',
			style: ['soft', 'softer', 'softest'][i],
			values: sumFlows(part, (f) => f.ready),
		})),
	});
}

// Charts one queue's p50 and p95 latency. `time` is "wait" or "run".
export function timeChart(heading, about, f, time) {
	return flowChart(heading, about, [f], {
		// The percentiles are estimated from a histogram.
		format: (seconds) => formatDuration(seconds) && `about ${formatDuration(seconds)}`,
		tick: formatDuration,
		log: true,
		band: true,
		series: [
			{
				label: 'p50',
				shape: 'line',
				tone: 'series',
				style: 'dashed',
				values: f[`${time}_p50`],
			},
			{ label: 'p95', shape: 'line', tone: 'series', values: f[`${time}_p95`] },
		],
	});
}
