// Time series charts, drawn with uPlot. Screens call chartPanel() to create a placeholder element,
// and drawCharts() then creates or updates its canvas.

import uPlot from './uPlot.esm.js';
import { screenUrl } from './urls.js';
import { escapeInvisible, h } from './dom.js';
import { formatMinute, formatTime, timeElement, timeOfDay, timeRange, zone } from './format.js';
import { code, panel } from './components.js';

const OPACITY = { soft: 0.62, softer: 0.3, softest: 0.13 }; // keep in sync with style.css
const DURATION_TICKS = [0.0001, 0.001, 0.01, 0.1, 1, 10, 60, 600, 3600, 36000, 86400, 864000];
const TIME_TICK_SECONDS = [60, 120, 300, 600, 900, 1800, 3600, 7200, 10800, 21600, 43200, 86400];
const MAX_LISTED_DEPLOYS = 8;
const LABEL_LENGTH = 14; // maximum characters in a deploy label
const LABEL_HEIGHT = 14; // pixels
const plotsByElement = new Map(); // each chart element's uPlot instance and render key

const latestValue = (series) => series.values.findLast((value) => value !== null) ?? null;

// Formats a bucket's time range. Except in summary charts, the last bucket is still in progress.
function periodLabel({ times, summary }, step) {
	const start = times[step] * 1000;
	const length = (times[1] - times[0]) * 1000;
	if (length < 60000) return `${formatTime(start)}–${timeOfDay(start + length)}`;
	return step === times.length - 1 && !summary
		? `${formatMinute(start)}–now`
		: timeRange(start, start + length);
}

function legend({ series, format }, valueOf, remark) {
	return h(
		'ul',
		{ class: 'legend' },
		series.map((s) =>
			h(
				'li',
				null,
				h('i', {
					class: `key ${s.shape === 'line' ? 'line' : ''} ${s.style ?? ''} ${s.tone}`,
				}),
				h('span', { class: 'name' }, s.label),
				' ',
				h('b', { class: 'num' }, format(valueOf(s)) || '–'),
			),
		),
		remark && h('li', { class: 'faint' }, remark),
	);
}

// Lists the deploys as text, because the canvas has no room for every label.
function deployList(deploys = []) {
	const omitted = deploys.length - MAX_LISTED_DEPLOYS;
	const item = ({ version, at }) =>
		h('li', null, code(version), ' at ', timeElement(at, formatMinute(at)));
	return (
		deploys.length > 0 &&
		h(
			'ul',
			{ class: 'legend deploys', 'aria-label': 'Deploys' },
			h('li', null, h('i', { class: 'key deploy' }), 'Deployed'),
			deploys.slice(-MAX_LISTED_DEPLOYS).map(item),
			omitted > 0 && h('li', null, `and ${omitted} earlier`),
		)
	);
}

// Returns a panel containing a chart. The chart's properties are:
//
// - times: each bucket's start time, in epoch seconds
// - series: each with a label, values, a tone, a shape (line, bars or area) and a style (dashed, or
//   an OPACITY key). Bars and areas are stacked
// - format, tick: formatters for values and for y-axis labels
// - log: whether the values are durations on a logarithmic scale
// - band: whether to shade the area between the two series
// - mark, restart: vertical markers, each with a time and text
// - deploys: each with a version and when it was first seen (`at`), oldest first
// - filters: extra filters for the Failures screen, which opens when the user selects a period
// - summary: whether the legend shows each series' `total` string instead of its latest value
export function chartPanel(heading, about, chart) {
	const highest = (s) => Math.max(0, ...s.values);
	const label = chart.series.map((s) =>
		latestValue(s) === null
			? `${s.label}: none`
			: `${s.label}: last ${chart.format(latestValue(s))}, ` +
				`highest ${chart.format(highest(s))}`,
	);
	for (const mark of [chart.restart, chart.mark]) {
		if (mark?.time >= chart.times[0] && mark.time < 2 * chart.times.at(-1) - chart.times.at(-2))
			label.push(`${formatMinute(mark.time * 1000)}: ${mark.text}`);
	}
	// The legend shows the latest values, along with their period if it isn't the current bucket.
	const last = chart.times.findLastIndex((_, i) =>
		chart.series.some((s) => s.values[i] !== null),
	);
	const isPast = last >= 0 && last < chart.times.length - 1;
	return panel(
		{ heading, about },
		chart.summary
			? legend({ ...chart, format: String }, (s) => s.total)
			: legend(chart, (s) => s.values[last], isPast && periodLabel(chart, last)),
		h('div', {
			class: 'chart',
			role: 'img',
			'aria-label': escapeInvisible(`${heading}. ${label.join('. ')}.`),
			'data-own': heading,
			chart,
		}),
		deployList(chart.deploys),
	);
}

// Resolves a CSS color variable to a hex color, since a canvas can't use CSS variables.
function cssColor(token, opacity = 1) {
	const hex = getComputedStyle(document.body).getPropertyValue(`--${token}`).trim();
	const full = hex.length === 4 ? hex.replace(/\w/g, '$&$&') : hex;
	return (
		hex &&
		full +
			Math.round(255 * opacity)
				.toString(16)
				.padStart(2, '0')
	);
}

const fillColor = (tone, opacity) => cssColor(`${tone}-fill`, opacity) || cssColor(tone, opacity);

// Builds uPlot's data, bands and series options, with lines last. uPlot has no built-in stacking,
// so we plot bars and areas as cumulative sums and use bands to clip each to the series below.
function stackSeries({ series, log, band }) {
	const stack = series.filter((s) => s.shape !== 'line');
	const lines = series.filter((s) => s.shape === 'line');
	const sums = stack.map((s, i) =>
		s.values.map((value, t) =>
			value === null
				? null
				: stack.slice(0, i + 1).reduce((total, below) => total + below.values[t], 0),
		),
	);
	const bands = stack.slice(1).map((_, i) => ({ series: [i + 2, i + 1] }));
	// A value with a gap on both sides has no line segment, so it must be drawn as a point.
	const isolatedPoints = (tone) => ({
		show: false,
		size: 4,
		width: 0,
		fill: cssColor(tone),
		filter: (u, i) =>
			u.data[i].flatMap((value, t, all) =>
				value !== null && (all[t - 1] ?? null) === null && (all[t + 1] ?? null) === null
					? [t]
					: [],
			),
	});
	return {
		data: [
			...sums,
			...lines.map((s) =>
				s.values.map((value) =>
					log && value !== null ? Math.max(value, DURATION_TICKS[0]) : value,
				),
			),
		],
		bands: band ? [{ series: [2, 1], fill: fillColor(lines[0].tone, 0.13) }] : bands,
		series: [
			...stack.map((s, i) => ({
				fill: fillColor(s.tone, OPACITY[s.style]),
				stroke: cssColor(s.tone),
				points: s.shape === 'area' ? isolatedPoints(s.tone) : { show: false },
				width: s.shape === 'area' && i === stack.length - 1 ? 1.2 : 0,
				...(s.shape === 'bars' && { paths: uPlot.paths.bars({ size: [0.8, 28] }) }),
			})),
			...lines.map((s) => ({
				stroke: cssColor(s.tone === 'neutral' ? 'quiet' : s.tone),
				width: band ? 1.6 : 1.2,
				dash: s.style === 'dashed' ? [2, 2.5] : [],
				points: isolatedPoints(s.tone === 'neutral' ? 'quiet' : s.tone),
			})),
		],
	};
}

// Returns the y-axis tick values in ascending order.
function yAxisTicks(values, log) {
	const highest = Math.max(0, ...values);
	if (log) {
		const first = Math.max(
			0,
			DURATION_TICKS.findLastIndex((d) => d <= Math.min(...values, highest || 0.01)),
		);
		const last = DURATION_TICKS.findIndex((d) => d >= highest);
		const all = DURATION_TICKS.slice(
			first,
			last < 0 ? undefined : Math.max(last + 1, first + 3),
		);
		// On a crowded axis, drop the 10-hour tick, which is too close to the 1-day tick.
		return all.length > 7 || last < 0
			? [...all.filter((d) => d !== 36000), ...(last < 0 ? [highest] : [])]
			: all;
	}
	const power = 10 ** Math.floor(Math.log10((highest || 4) / 5));
	const step =
		power *
			[1, 2, 2.5, 5, 10].find(
				(n) =>
					n * power * 5 >= (highest || 4) && n * power >= 0.1 && (n !== 2.5 || power > 1),
			) || 0.1;
	return Array.from({ length: Math.ceil((highest || 4) / step) + 1 }, (_, i) => i * step);
}

// Returns the chart's vertical markers, in the order that their labels should be placed.
function chartMarkers({ mark, restart, deploys = [] }) {
	const marks = deploys.toReversed().map(({ version, at }) => ({
		time: new Date(at) / 1000,
		text: version.length > LABEL_LENGTH ? `${version.slice(0, LABEL_LENGTH - 1)}…` : version,
		tone: 'accent',
		dash: [],
	}));
	// Deploys are forgotten at a restart, so the restart always precedes them.
	if (restart) marks.push({ ...restart, tone: 'quiet', dash: [] });
	return mark ? [...marks, { ...mark, tone: 'quiet', dash: [2, 3], raised: true }] : marks;
}

// Lays out the marker labels, returning each one's text, left edge and whether it is raised.
// Overlapping deploy labels are merged, so that a rollback doesn't hide the version it replaced.
function placeLabels(ctx, marks) {
	const gap = 6 * uPlot.pxRatio;
	const place = (x, texts) => {
		const text = escapeInvisible(
			texts.length > 2 ? `${texts.length} deploys` : texts.join(' → '),
		);
		const { width } = ctx.measureText(text);
		const left = Math.max(0, Math.min(x - width / 2, ctx.canvas.width - width - gap));
		return { texts, text, left, right: left + width + gap };
	};
	const labels = [];
	for (const { x, text, tone, raised } of marks) {
		let label = place(x, [text]);
		const overlaps = () => label.right > labels.at(-1)?.left;
		while (!raised && overlaps()) label = place(x, [...label.texts, ...labels.pop().texts]);
		labels.push({ ...label, tone, raised: overlaps() });
	}
	return labels;
}

function drawMarks(u, marks, font) {
	const { ctx, bbox } = u;
	const ratio = uPlot.pxRatio;
	const visible = marks
		.map((mark) => ({ ...mark, x: Math.round(u.valToPos(mark.time, 'x', true)) + 0.5 }))
		.filter(({ x }) => x >= bbox.left && x <= bbox.left + bbox.width + 1);
	ctx.save();
	Object.assign(ctx, {
		lineWidth: ratio,
		font: `500 ${11 * ratio}px ${font}`,
		textAlign: 'left',
		textBaseline: 'bottom',
	});
	for (const { x, tone, dash } of visible) {
		ctx.strokeStyle = cssColor(tone);
		ctx.setLineDash(dash.map((length) => length * ratio));
		ctx.stroke(new Path2D(`M${x} ${bbox.top - 3 * ratio}V${bbox.top + bbox.height}`));
	}
	for (const { text, left, tone, raised } of placeLabels(ctx, visible)) {
		ctx.fillStyle = cssColor(tone);
		ctx.fillText(text, left, bbox.top - (4 + (raised ? LABEL_HEIGHT : 0)) * ratio);
	}
	ctx.restore();
}

// Shows a tooltip for the hovered bucket, offset to one side so that the bucket stays visible.
function showTooltip(u, tip, chart) {
	const step = u.cursor.idx;
	tip.hidden = step === null;
	if (tip.hidden) return;
	tip.replaceChildren(
		h('b', null, periodLabel(chart, step)),
		legend(chart, (s) => s.values[step], 'Click or drag to view failures'),
	);
	const onLeft = u.cursor.left > u.over.clientWidth / 2;
	tip.style.left = `${u.cursor.left + (onLeft ? -tip.offsetWidth - 10 : 10)}px`;
}

// Opens the Failures screen for the period between two x positions, given in pixels.
function openPeriod(u, { times, filters }, left, right) {
	const since = times[u.posToIdx(left)];
	const until = times[u.posToIdx(right)] + times[1] - times[0];
	const iso = (seconds) => new Date(seconds * 1000).toJSON();
	location.hash = screenUrl('failures', { ...filters, since: iso(since), until: iso(until) });
}

function createPlot(element, chart) {
	const { data, series, bands } = stackSeries(chart);
	const { times, log } = chart;
	const font = getComputedStyle(element).fontFamily;
	const splits = yAxisTicks(
		data.flat().filter((value) => value !== null),
		log,
	);
	const axis = { stroke: cssColor('faint'), font: `11px ${font}`, ticks: { show: false } };
	const half = (times[1] - times[0]) / 2;
	const tip = h('div', { class: 'tip', hidden: true });
	const u = new uPlot(
		{
			width: element.clientWidth,
			height: element.clientHeight,
			padding: [32, 18, 0, 0],
			series: [{}, ...series],
			bands,
			legend: { show: false },
			cursor: { y: false, drag: { setScale: false }, points: { show: false } },
			tzDate: (time) => uPlot.tzDate(new Date(time * 1000), zone),
			scales: {
				x: { range: [times[0], times.at(-1) + 2 * half] },
				y: { distr: log ? 3 : 1, range: () => [splits[0], splits.at(-1)] },
			},
			axes: [
				{
					...axis,
					size: 30,
					gap: 8,
					space: 64,
					incrs: TIME_TICK_SECONDS,
					grid: { show: false },
					values: (_, all) => all.map((time) => axisTime(time * 1000, half > 60)),
				},
				{
					...axis,
					size: 60,
					gap: 8,
					splits,
					filter: (_, all) => all,
					grid: { stroke: cssColor('grid'), width: 1 },
					values: (_, all) => all.map(chart.tick ?? chart.format),
				},
			],
			hooks: {
				draw: [(self) => drawMarks(self, chartMarkers(chart), font)],
				setCursor: [(self) => showTooltip(self, tip, chart)],
				setSelect: [
					({ select: { left, width } }) => openPeriod(u, chart, left, left + width),
				],
			},
		},
		// Plot each value at its bucket's midpoint, so that bars line up with the period they
		// cover.
		[times.map((time) => time + half), ...data],
		element,
	);
	u.over.append(tip);
	// uPlot suppresses the click that ends a drag.
	u.over.addEventListener('click', (event) => openPeriod(u, chart, event.offsetX, event.offsetX));
	return u;
}

// Formats an x-axis label. If `days` is set, midnight is labeled with the date.
function axisTime(time, days) {
	const text = timeOfDay(time).slice(0, 5);
	return days && text === '00:00'
		? new Date(time).toLocaleDateString('en-US', {
				timeZone: zone,
				month: 'short',
				day: 'numeric',
			})
		: text;
}

// Draws new charts, and redraws any whose data, size or colors have changed.
export function drawCharts() {
	const elements = [...document.querySelectorAll('.chart')];
	const renderKey = (element) =>
		JSON.stringify([element.chart, element.clientWidth, zone, cssColor('ink')]);
	for (const [element, { u, renderedKey }] of plotsByElement) {
		// Redrawing a chart while the mouse button is down would lose the click or drag.
		const stale = renderedKey !== renderKey(element) && !element.matches(':active');
		if (!elements.includes(element) || stale) {
			u.destroy();
			plotsByElement.delete(element);
		}
	}
	for (const element of elements.filter((one) => !plotsByElement.has(one)))
		plotsByElement.set(element, {
			u: createPlot(element, element.chart),
			renderedKey: renderKey(element),
		});
}

addEventListener('resize', drawCharts);
matchMedia('(prefers-color-scheme: dark)').addEventListener('change', drawCharts);
