// How the dashboard writes numbers, times and JSON.

import { h } from './dom.js';

const isPresent = (value) => value !== null && value !== undefined;

export const formatNumber = (n) => (isPresent(n) ? Number(n).toLocaleString('en-US') : '');

// A count, or with "more" a lower bound such as "100+".
export const formatCapped = (n, more) => formatNumber(n) + (more ? '+' : '');

export const pluralize = (n, noun, more) =>
	`${formatCapped(n, more)} ${noun}${Number(n) === 1 && !more ? '' : 's'}`;

export const capitalize = (word) => word[0].toUpperCase() + word.slice(1);

export const sum = (rows, value) => rows.reduce((total, row) => total + (value(row) ?? 0), 0);

// A number with a decimal place only if it is small. Only zero becomes "0".
export function formatRounded(n) {
	if (!isPresent(n)) return '';
	return n > 0 && n < 0.05 ? '<0.1' : formatNumber(n < 10 ? n.toFixed(1) : Math.round(n));
}

export const formatPercent = (part) =>
	`${part > 0.99 && part < 1 ? '>99' : formatRounded(100 * part)}%`;

// A number with its accuracy, which is "exact", "about" or "at_least".
export function formatEstimate(n, accuracy) {
	if (accuracy === 'about') return `about ${formatRounded(Number(n.toPrecision(2)))}`;
	if (accuracy === 'exact') return formatRounded(n);
	return n > 0
		? formatCapped(n < 10 ? Math.floor(10 * n) / 10 : Math.floor(n), true)
		: 'none seen';
}

// A number in few characters, such as 400k.
export const formatCompact = (n) =>
	n < 10000
		? formatNumber(n)
		: n.toLocaleString('en-US', { notation: 'compact' }).replace('K', 'k');

// Names in a sentence, such as "a, b and 3 more".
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

// An age in one unit, such as "3 h".
export function formatAge(seconds) {
	if (!isPresent(seconds)) return '';
	const [name, size] = UNITS.find(([, s]) => seconds >= 2 * s) ?? UNITS.at(-1);
	return `${formatNumber(Math.max(0, Math.round(seconds / size)))} ${name}`;
}

export const formatAgo = (seconds) => (seconds < 1 ? 'just now' : `${formatAge(seconds)} ago`);

// A measured time with two or three digits, such as "468 ms" or "8.3 min".
export function formatDuration(seconds) {
	if (!isPresent(seconds)) return '';
	const [name, size] = UNITS.find(([, s]) => seconds >= s) ?? ['ms', 0.001];
	const text = formatRounded(Math.max(0, seconds) / size);
	return `${text} ${text === '1' && name === 'days' ? 'day' : name}`;
}

// The length of a part of a timeline, such as "1 min 12 s".
export function formatElapsed(seconds) {
	const i = UNITS.findIndex(([, s]) => seconds >= s);
	if (i < 1 || seconds < 60) return formatDuration(seconds);
	const [[name, size], [minor, minorSize]] = UNITS.slice(i);
	const rest = String(Math.floor((seconds % size) / minorSize)).padStart(2, '0');
	return `${Math.floor(seconds / size)} ${name} ${rest} ${minor}`;
}

// What follows the number of a rate, such as "/min" or " per 10 s".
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

let serverTime = null;

// Makes the server's clock, which also gives all ages, decide which day is today.
export function setServerTime(time) {
	serverTime = time;
}

// A time of the day, with the date if it is not today.
export const formatTime = (time) =>
	(formatDate(time) === formatDate(serverTime ?? Date.now()) ? '' : `${formatDate(time)} `) +
	timeOfDay(time);

// The same without the seconds.
export const formatMinute = (time) => formatTime(time).slice(0, -3);

const endDatePrefix = (from, to) =>
	formatDate(from) === formatDate(to) ? '' : `${formatDate(to)} `;

// A period such as "03:00–03:40". The end has a date only if it is on another day.
export const timeRange = (from, to) =>
	`${formatMinute(from)}–${endDatePrefix(from, to)}${timeOfDay(to).slice(0, 5)}`;

// Like timeRange(), but with seconds, and in words.
export const describePeriod = (from, to) =>
	`from ${formatTime(from)} to ${endDatePrefix(from, to)}${timeOfDay(to)}`;

// A time with its date and time zone. The server can read it, too.
export const formatTimestamp = (time) => `${formatDate(time)} ${timeOfDay(time)} ${zone}`;

// Converts a time to and from the value of a datetime-local input, in the chosen time zone.
export const toLocalInput = (time) => `${formatDate(time)}T${timeOfDay(time)}`;
export const fromLocalInput = (value) => new Date(zone === 'UTC' ? `${value}Z` : value).toJSON();

// A time that shows its date and zone under the pointer.
export const timeElement = (time, text = time && formatTime(time)) =>
	time && h('time', { datetime: time, title: formatTimestamp(time) }, text);

// How long ago a time is by the clock of the server, which is "at".
export function relativeTime(time, at) {
	const seconds = epochSeconds(at) - epochSeconds(time);
	return timeElement(time, seconds > -1 ? formatAgo(seconds) : `in ${formatAge(-seconds)}`);
}

// A sentence of the server, with its times in the format of the dashboard, and links to jobs.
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
