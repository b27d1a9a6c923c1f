// What the queues have done lately: how many jobs were enqueued and completed per minute, and when
// a queue will be empty.

import { callIfAllowed } from './api.js';
import { h, number, span, table } from './dom.js';
import { plot } from './plot.js';

// The rates are those of this minute and the one before, so that they soon show whether a change helps.
const LATELY = 2;
const FRESH = 15000; // milliseconds for which an answer is used
const known = new Map();

// Asks what the queues, or one of them, have done in the last hour or the last 48 hours.
export async function flow(values = {}) {
	const key = JSON.stringify(values);
	if (!(known.get(key)?.until > Date.now())) {
		const { rows } = await callIfAllowed('flow', values);
		known.set(key, { until: Date.now() + FRESH, rows });
	}
	return known.get(key).rows;
}

// Jobs per minute. The last minute has not ended yet, so it counts by how much of it is over.
export function perMinute(f, name) {
	const counts = f?.[name].slice(-LATELY).filter(n => n !== null) ?? [];
	if (counts.length === 0)
		return '';
	const rate = counts.reduce((sum, n) => sum + n) / Math.max(1, counts.length - 1 + f.minutes % 1);
	return number(rate < 10 ? rate.toFixed(1) : Math.round(rate));
}

// When no job will wait, if the queue continues as in the last minutes. Empty if it does not shrink.
export function emptyIn(f, ready) {
	const before = f?.ready.at(-1 - LATELY);
	const perSecond = (before - f?.ready.at(-1)) / (60 * (LATELY - 1 + f?.minutes % 1));
	return before && ready > 0 && perSecond > 0 ? span(ready / perSecond) : '';
}

// What one queue does now, and its plots.
export function flowOf(q, hour, days) {
	const cell = (name, label) => f => [plot(`${label}, ${f.title}`, f[name]),
		h('span', { class: 'quiet' }, ` up to ${number(Math.max(...f[name]))}`)];
	const rows = [{ ...hour, title: 'last hour' }, { ...days, title: 'last 48 hours' }].filter(f => f.ready);
	const empty = emptyIn(hour, q?.ready);
	return rows.length > 0 && [
		h('p', null, `Enqueued ${perMinute(hour, 'enqueued')}/min, completed ${perMinute(hour, 'completed')}/min.`,
			empty && ` At this rate, the queue is empty in ${empty}.`),
		table('Lately', [
			{ head: 'time', class: 'name', cell: f => f.title },
			{ head: 'waiting', class: 'headed', cell: cell('ready', 'Waiting') },
			{ head: 'enqueued', class: 'headed', cell: cell('enqueued', 'Enqueued') },
			{ head: 'completed', class: 'headed', cell: cell('completed', 'Completed') },
		], rows, f => f.title),
	];
}
