// Formatting helpers for numbers, times and server messages.

import { h } from './dom.js';

const isPresent = (value) => value !== null && value !== undefined;

export const formatNumber = (n) => (isPresent(n) ? Number(n).toLocaleString('en-US') : '');

// Formats a count. If `more` is set, it is shown as a lower bound such as "100+".
export const formatCapped = (n, more) => formatNumber(n) + (more ? '+' : '');

export const pluralize = (n, noun, more) =>
	`${formatCapped(n, more)} ${noun}${Number(n) === 1 && !more ? '' : 's'}`;

export const capitalize = (word) => word[0].toUpperCase() + word.slice(1);

export const sum = (rows, value) => rows.reduce((total, row) => total + (value(row) ?? 0), 0);

// Rounds to one decimal place below 10, and to an integer otherwise. Tiny values show as "<0.1".
export function formatRounded(n) {
	if (!isPresent(n)) return '';
	return n > 0 && n < 0.05 ? '<0.1' : formatNumber(n < 10 ? n.toFixed(1) : Math.round(n));
}

export const formatPercent = (part) =>
	`${part > 0.99 && part < 1 ? '>99' : formatRounded(100 * part)}%`;

// Formats a number according to its accuracy, which is "exact", "about" or "at_least".
export function formatEstimate(n, accuracy) {
	if (accuracy === 'about') return `about ${formatRounded(Number(n.toPrecision(2)))}`;
	if (accuracy === 'exact') return formatRounded(n);
	return n > 0
		? formatCapped(n < 10 ? Math.floor(10 * n) / 10 : Math.floor(n), true)
		: 'none seen';
}

// Abbreviates large numbers, as in "400k".
export const formatCompact = (n) =>
	n < 10000
		? formatNumber(n)
		: n.toLocaleString('en-US', { notation: 'compact' }).replace('K', 'k');

// Joins names into a phrase such as "a, b and 3 more".
export function formatList(names, limit = 2) {
	const shown =
		names.length > limit + 1
			? [...names.slice(0, limit), `${names.length - limit} more`]
			: names;
	return new Intl.ListFormat('en-GB').format(shown);
}

const UNITS = [
	['days', 86400],
	['h', 3600],
	['min', 60],
	['s', 1],
];

// Formats an age using a single unit, such as "3 h".
export function formatAge(seconds) {
	if (!isPresent(seconds)) return '';
	const [name, size] = UNITS.find(([, s]) => seconds >= 2 * s) ?? UNITS.at(-1);
	return `${formatNumber(Math.max(0, Math.round(seconds / size)))} ${name}`;
}

export const formatAgo = (seconds) => (seconds < 1 ? 'just now' : `${formatAge(seconds)} ago`);

// Formats a duration to two or three significant digits, such as "468 ms" or "8.3 min".
export function formatDuration(seconds) {
	if (!isPresent(seconds)) return '';
	const [name, size] = UNITS.find(([, s]) => seconds >= s) ?? ['ms', 0.001];
	const text = formatRounded(Math.max(0, seconds) / size);
	return `${text} ${text === '1' && name === 'days' ? 'day' : name}`;
}

// Formats an elapsed time using up to two units, such as "1 min 12 s".
export function formatElapsed(seconds) {
	const i = UNITS.findIndex(([, s]) => seconds >= s);
	if (i < 1 || seconds < 60) return formatDuration(seconds);
	const [[name, size], [minor, minorSize]] = UNITS.slice(i);
	const rest = String(Math.floor((seconds % size) / minorSize)).padStart(2, '0');
	return `${Math.floor(seconds / size)} ${name} ${rest} ${minor}`;
}

// Returns the unit suffix for a rate, such as "/min" or " per 10 s".
export const rateSuffix = (seconds) =>
	({ 1: '/s', 60: '/min', 3600: '/h', 86400: '/day' })[seconds] ??
	` per ${formatDuration(seconds)}`;

export const epochSeconds = (time) => new Date(time) / 1000;

export const browserZone = Intl.DateTimeFormat().resolvedOptions().timeZone;
export let zone;
let dayFormat, timeFormat;

export function setZone(name) {
	zone = name;
	dayFormat = new Intl.DateTimeFormat('en-CA', { timeZone: zone });
	timeFormat = new Intl.DateTimeFormat('en-GB', { timeZone: zone, timeStyle: 'medium' });
}

setZone(browserZone);

const formatDate = (time) => dayFormat.format(new Date(time));

export const timeOfDay = (time) => timeFormat.format(new Date(time));

// The server's time when the data on the screen was loaded.
export let serverTime = null;

// Records the server's time, so that "today" is based on the same clock as the displayed ages.
export function setServerTime(time) {
	serverTime = time;
}

// Formats a time of day, including the date unless it is today.
export const formatTime = (time) =>
	(formatDate(time) === formatDate(serverTime ?? Date.now()) ? '' : `${formatDate(time)} `) +
	timeOfDay(time);

// Like formatTime(), but without seconds.
export const formatMinute = (time) => formatTime(time).slice(0, -3);

const endDatePrefix = (from, to) =>
	formatDate(from) === formatDate(to) ? '' : `${formatDate(to)} `;

// Formats a range such as "03:00–03:40". The end date is shown only if it differs from the start.
export const timeRange = (from, to) =>
	`${formatMinute(from)}–${endDatePrefix(from, to)}${timeOfDay(to).slice(0, 5)}`;

// Like timeRange(), but with seconds, and in words.
export const describePeriod = (from, to) =>
	`from ${formatTime(from)} to ${endDatePrefix(from, to)}${timeOfDay(to)}`;

// Formats a full timestamp with its time zone, in a form that PostgreSQL can also parse.
export const formatTimestamp = (time) => `${formatDate(time)} ${timeOfDay(time)} ${zone}`;

// Converts a time to and from the value of a datetime-local input, in the chosen time zone.
export const toLocalInput = (time) => `${formatDate(time)}T${timeOfDay(time)}`;
export const fromLocalInput = (value) => new Date(zone === 'UTC' ? `${value}Z` : value).toJSON();

// Returns a <time> element whose tooltip shows the full timestamp.
export const timeElement = (time, text = time && formatTime(time)) =>
	time && h('time', { datetime: time, title: formatTimestamp(time) }, text);

// Renders a time as "3 h ago" or "in 5 min", relative to `at`, the server's current time.
export function relativeTime(time, at) {
	const seconds = epochSeconds(at) - epochSeconds(time);
	return timeElement(time, seconds > -1 ? formatAgo(seconds) : `in ${formatAge(-seconds)}`);
}

// Renders a server message, reformatting its timestamps and turning job IDs into links.
export function renderMessage(text) {
	return text
		.replace(
			/(\d{4}-\d\d-\d\d) (\d\d:\d\d:\d\d)(?:\.\d+)?([+-]\d\d)(:\d\d)?/g,
			(_, date, time, hours, minutes = ':00') =>
				formatTime(`${date}T${time}${hours}${minutes}`),
		)
		.split(/(?<=\b[jJ]ob )(\d{3,})/)
		.map((part, i) => (i % 2 ? h('a', { href: `#job/${part}` }, part) : part));
}
