// The parts that screens are made of: titles, panels, tables, badges and meters.

import { h } from './dom.js';
import { capitalize, formatNumber, timeOfDay, zone } from './format.js';

// The icon of a state or a severity has its colour. Other icons take that of their text.
export function icon(name, tone = name) {
	return h(
		'svg',
		{ class: `icon ${tone}`, 'aria-hidden': 'true' },
		h('use', { href: `#i-${name}` }),
	);
}

const ICONS = { waiting: 'ready', deleted: 'cancelled', unknown: 'notice' };

export const stateIcon = (state) => icon(ICONS[state] ?? state, state);

// Something that needs attention. The tone is a state or a severity.
export const badge = (tone, text = capitalize(tone), symbol = ICONS[tone] ?? tone) =>
	h('span', { class: `badge ${tone}` }, icon(symbol, tone), text);

// Something that is as it should be.
export const stateLabel = (name, text = capitalize(name)) =>
	h('span', { class: 'state' }, stateIcon(name), text);

export const faint = (...content) => h('span', { class: 'faint' }, content);

export const colored = (tone, ...content) => h('span', { class: `toned ${tone}` }, content);

export const screenReaderOnly = (text) => h('span', { class: 'unseen' }, text);

// A second line of a cell, for what phones have no room for in a column of its own.
export const mobileOnly = (...content) => h('div', { class: 'narrow' }, content);

export const code = (text) => text && h('code', null, text);

export const orDash = (content) => content || faint('–');

// A number of jobs in a state.
export const stateCount = (tone, n) => orDash(n > 0 && colored(tone, formatNumber(n)));

// "7 / 10", with the slashes of a column below each other.
export const withLimit = (content, limit) => [
	content,
	h('span', { class: 'limit' }, limit ? `/ ${formatNumber(limit)}` : null),
];

// A name that a user has chosen. A very long one is cut, and is whole under the pointer.
export const nameLabel = (text, href, style = '') =>
	text &&
	h(
		href ? 'a' : 'span',
		{ class: `name ${style}`, href, title: text.length > 16 ? text : null },
		text,
	);

// A job or schedule name, optionally as a link. Names such as myapp.billing.tasks.send_invoice
// differ at the end, so a long one loses its start instead, or wraps on a phone.
export const jobName = (text, href, style = '') =>
	text &&
	h(
		href ? 'a' : 'span',
		{ class: `job-name ${style}`, href, title: text.length > 16 ? text : null },
		h('bdi', null, text),
	);

export const jobLink = (id) => h('a', { class: 'mono link', href: `#job/${id}` }, id);

// The first line of a screen: its heading, what follows it, and the controls on the right.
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

// A panel with a heading. "about" is a remark beside it, and "aside" stands on the right.
export function panel({ heading, about, aside }, ...content) {
	return h(
		'section',
		{ class: 'panel', 'data-key': heading },
		h('header', null, h('h2', null, heading), about && h('p', null, about), aside),
		content,
	);
}

// What a panel shows instead of an empty list.
export const emptyState = (symbol, text, ...hint) =>
	h(
		'div',
		{ class: 'empty' },
		icon(symbol),
		h('b', null, text),
		hint.some(Boolean) && h('p', null, hint),
	);

// A sentence about why something waits, with the buttons that change it.
export function reasonRow(symbol, first, rest, buttons) {
	return h(
		'div',
		{ class: 'reason' },
		icon(symbol),
		h('p', null, h('b', null, first), ' ', rest),
		buttons,
	);
}

// A figure with its scale, and a meter or a remark below it.
export function tile(heading, figure, scale, ...below) {
	return h(
		'div',
		{ class: 'tile' },
		h('h2', null, heading),
		h('p', { class: 'figure' }, h('b', null, figure), ' ', scale),
		below.map((part) => (typeof part === 'string' ? h('small', null, part) : part)),
	);
}

// A table. A column has a head, a function that makes the cell of a row, and a class. "main" marks
// the column that names the row, and "hide" a head that is only for screen readers. A column that
// is false is left out.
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

// The last column of a table, with the buttons of each row.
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

// A bar that is filled to a part between 0 and 1.
export function meter(tone, part, size = '') {
	return h(
		'svg',
		{ class: `meter ${size} ${tone}`, 'aria-hidden': 'true' },
		h('rect', { class: 'free', width: '100%', height: 6 }),
		h('rect', { width: `${100 * Math.min(part, 1)}%`, height: 6 }),
	);
}

// A bar with a segment for each of a few things. Those that are not used have the tone "rest".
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

// The same for a cell of a table.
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

// A small curve without axes. Null is a gap. Screen readers get its first, last and highest value,
// and so does the pointer.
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
		{ class: `spark ${tone}`, role: 'img' },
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
