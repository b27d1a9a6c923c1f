// Shared UI components: headers, panels, tables, badges and meters.

import { h } from './dom.js';
import { capitalize, formatNumber, timeOfDay, zone } from './format.js';

// State and severity icons have their own colors. Other icons inherit the text color.
export function icon(name, tone = name) {
	return h(
		'svg',
		{ class: `icon ${tone}`, 'aria-hidden': 'true' },
		h('use', { href: `#i-${name}` }),
	);
}

const ICONS = { waiting: 'ready', deleted: 'cancelled', unknown: 'notice' };

export const stateIcon = (state) => icon(ICONS[state] ?? state, state);

// A highlighted label for a status that needs attention. `tone` is a job state or a severity.
export const badge = (tone, text = capitalize(tone), symbol = ICONS[tone] ?? tone) =>
	h('span', { class: `badge ${tone}` }, icon(symbol, tone), text);

// A plain icon and label, for a status that needs no attention.
export const stateLabel = (name, text = capitalize(name)) =>
	h('span', { class: 'state' }, stateIcon(name), text);

export const faint = (...content) => h('span', { class: 'faint' }, content);

export const colored = (tone, ...content) => h('span', { class: `toned ${tone}` }, content);

export const screenReaderOnly = (text) => h('span', { class: 'unseen' }, text);

// An extra line in a table cell, shown only on phones in place of the hidden columns.
export const mobileOnly = (...content) => h('div', { class: 'narrow' }, content);

export const code = (text) => text && h('code', null, text);

export const orDash = (content) => content || faint('–');

// A job count in its state's color, or a dash for zero.
export const stateCount = (tone, n) => orDash(n > 0 && colored(tone, formatNumber(n)));

// Renders a value and its limit as "7 / 10", with the slashes aligned across table rows.
export const withLimit = (content, limit) => [
	content,
	h('span', { class: 'limit' }, limit ? `/ ${formatNumber(limit)}` : null),
];

// A user-defined name, optionally as a link. Long names are truncated, and shown in full on hover.
export const nameLabel = (text, href, style = '') =>
	text &&
	h(
		href ? 'a' : 'span',
		{ class: `name ${style}`, href, title: text.length > 16 ? text : null },
		text,
	);

// A job or schedule name, optionally as a link. Names such as myapp.billing.tasks.send_invoice
// differ at the end, so long names are truncated on the left. On phones, they wrap instead.
export const jobName = (text, href, style = '') =>
	text &&
	h(
		href ? 'a' : 'span',
		{ class: `job-name ${style}`, href, title: text.length > 16 ? text : null },
		h('bdi', null, text),
	);

export const jobLink = (id) => h('a', { class: 'mono link', href: `#job/${id}` }, id);

// A screen's header: title and subtitle on the left, update time and controls on the right.
export function pageHeader(at, heading, about, ...controls) {
	return h(
		'div',
		{ class: 'title', 'data-key': 'title' },
		h('h1', null, heading),
		typeof about === 'string' ? h('span', { class: 'quiet' }, about) : about,
		h(
			'div',
			{ class: 'title push' },
			at && faint('Updated ', h('time', null, timeOfDay(at)), ` ${zone}`),
			controls,
		),
	);
}

export const breadcrumb = (text, href) => [h('a', { class: 'crumb', href }, `${text} /`), ' '];

export const joinWithDots = (...parts) => parts.filter(Boolean).join(' · ');

export const buttonGroup = (...buttons) => h('div', { class: 'actions' }, buttons);

// A panel with a heading. `about` is its subtitle, and `aside` goes at the right of the header.
export function panel({ heading, about, aside }, ...content) {
	return h(
		'section',
		{ class: 'panel', 'data-key': heading },
		h('header', null, h('h2', null, heading), about && h('p', null, about), aside),
		content,
	);
}

// A list of labeled values for a panel. Facts without a value are skipped.
export const factList = (facts) =>
	h(
		'dl',
		{ class: 'facts inside' },
		Object.entries(facts)
			.filter(([, value]) => value)
			.map(([label, value]) => [h('dt', null, label), h('dd', null, value)]),
	);

// A placeholder for a panel with nothing to list.
export const emptyState = (symbol, text, ...hint) =>
	h(
		'div',
		{ class: 'empty' },
		icon(symbol),
		h('b', null, text),
		hint.some(Boolean) && h('p', null, hint),
	);

// A row that explains why something is waiting, with buttons to resolve it.
export function reasonRow(symbol, first, rest, buttons) {
	return h(
		'div',
		{ class: 'reason' },
		icon(symbol),
		h('p', null, h('b', null, first), ' ', rest),
		buttons,
	);
}

// A tile showing one metric and its unit or limit, with an optional meter or caption below.
export function tile(heading, figure, scale, ...below) {
	return h(
		'div',
		{ class: 'tile' },
		h('h2', null, heading),
		h('p', { class: 'figure' }, h('b', null, figure), ' ', scale),
		below.map((part) => (typeof part === 'string' ? h('small', null, part) : part)),
	);
}

// A data table. Each column has a `head`, a `cell(row)` function and an optional `class`. Set
// `main` on the row header column, and `hide` to expose a heading only to screen readers. Falsy
// columns are skipped.
export function table(label, columns, rows, key) {
	const shown = columns.filter(Boolean);
	return h(
		'div',
		{ class: 'scroll', role: 'group', 'aria-label': label, 'data-key': label },
		h(
			'table',
			{ 'aria-label': label },
			h(
				'thead',
				null,
				h(
					'tr',
					null,
					shown.map((c) =>
						h(
							'th',
							{ scope: 'col', class: c.class },
							c.hide ? screenReaderOnly(c.head) : c.head,
						),
					),
				),
			),
			h(
				'tbody',
				null,
				rows.map((row) =>
					h(
						'tr',
						{ 'data-key': key(row) },
						shown.map((c) =>
							h(
								c.main ? 'th' : 'td',
								{ scope: c.main && 'row', class: c.class },
								c.cell(row),
							),
						),
					),
				),
			),
		),
	);
}

// A trailing table column for each row's action buttons.
export const actionColumn = (buttons, style = '') => ({
	head: 'Actions',
	hide: true,
	class: `end tight ${style}`,
	cell: (row) => buttonGroup(buttons(row)),
});

export const field = (label, attributes) =>
	h(
		'label',
		{ class: 'field' },
		h('input', { 'aria-label': label, placeholder: label, spellcheck: 'false', ...attributes }),
	);

const MAX_SEGMENTS = 24;
const MAX_SLOTS = 16;

// A horizontal meter. `part` is the fraction to fill, from 0 to 1.
export function meter(tone, part, size = '') {
	return h(
		'svg',
		{ class: `meter ${size} ${tone}`, 'aria-hidden': 'true' },
		h('rect', { class: 'free', width: '100%', height: 6 }),
		h('rect', { width: `${100 * Math.min(part, 1)}%`, height: 6 }),
	);
}

// A meter with `total` segments, of which `used` are filled. `rest` is the unused segments' tone.
export function segmentedMeter(tone, used, total, rest = 'free') {
	if (total > MAX_SEGMENTS) return meter(tone, used / total);
	const step = 101 / total;
	return h(
		'svg',
		{ class: `meter ${tone}`, 'aria-hidden': 'true' },
		Array.from({ length: total }, (_, i) =>
			h('rect', {
				class: i < used ? null : rest,
				x: `${i * step}%`,
				width: `${step - 1}%`,
				height: 6,
				rx: 2,
			}),
		),
	);
}

// Like segmentedMeter(), but compact enough for a table cell.
export function slotMeter(tone, used, total) {
	if (total > MAX_SLOTS) return meter(tone, used / total, 'short');
	return h(
		'svg',
		{ class: `slots ${tone}`, width: 8 * total - 2, 'aria-hidden': 'true' },
		Array.from({ length: total }, (_, i) =>
			h('rect', { class: i < used ? null : 'free', x: 8 * i, width: 6, height: 12, rx: 1.5 }),
		),
	);
}

// A sparkline, with gaps for null values. Its tooltip and accessible name give the first, last and
// highest values.
export function sparkline(label, tone, values, format = formatNumber) {
	const known = values.filter((value) => value !== null);
	if (known.length === 0) return null;
	const highest = Math.max(...known);
	const [first, last] = [format(known[0]), format(known.at(-1))];
	const text = `${label}: first ${first}, last ${last}, highest ${format(highest)}`;
	const runs = [[]];
	values.forEach((value, i) => {
		if (value === null) runs.push([]);
		else
			runs.at(-1).push([
				((84 * i) / (values.length - 1)).toFixed(1),
				(19 - (18 * value) / highest).toFixed(1),
			]);
	});
	const drawn = runs.filter((run) => run.length > 0);
	return h(
		'svg',
		{ class: `spark ${tone}`, role: 'img', viewBox: '0 0 84 20', preserveAspectRatio: 'none' },
		h('title', null, text),
		highest === 0
			? h('line', { class: 'rule base', x2: 84, y1: 19, y2: 19 })
			: [
					h('path', {
						class: 'area',
						d: drawn.map((run) => `M${run[0][0]},19L${run.join(' ')}V19z`).join(''),
					}),
					h('path', {
						class: 'curve',
						d: drawn.map((run) => `M${run[0]}L${run.join(' ')}`).join(''),
					}),
				],
	);
}

// A caveat for screens that count failures from the jobs' own records.
export const EARLIER_ROUNDS =
	'When a workflow continues as new, the failures of its earlier rounds are not kept.';
