// URL helpers. The current screen and its filters are encoded in the URL fragment.

import { h } from './dom.js';

const toQuery = (values) =>
	new URLSearchParams(Object.entries(values).filter(([, value]) => value));

export const parseQuery = (query) => Object.fromEntries(new URLSearchParams(query));

// Decodes one part of an address. A stray % that someone typed is taken literally.
export function decodePart(part) {
	try {
		return decodeURIComponent(part);
	} catch {
		return part;
	}
}

const toAddress = (...parts) => '#' + parts.map(encodeURIComponent).join('/').replace(/\/+$/, '');

// Returns the URL for a queue's screen. With a `state`, the screen opens at its job list.
export const queueUrl = (queue, state = '', values = {}) =>
	toAddress('queue', queue, state, toQuery(values));

export const scheduleUrl = (name) => `#schedules/${encodeURIComponent(name)}`;

export const membersUrl = (id, state, start_after = '') =>
	toAddress('members', id, state, start_after);

// Returns the filter for jobs with this name, or for unnamed jobs if it is null.
export const nameFilter = (name) => (name ? { name } : { unnamed: true });

// Returns the [state, filters] of the job list that holds the jobs counted by jobq.groups.
export const groupJobs = (group_key) => ['all', { group_key, in_line: true }];

// Returns the [state, filters] of the job list that holds the jobs counted by a problems() row.
export function problemJobs(p) {
	const problem = p.kind;
	switch (problem) {
		case 'dead_jobs':
			if (!p.fix_function && !p.error_kind) return ['dead', {}];
			return [
				'dead',
				p.error_kind
					? { problem, error_kind: p.error_kind }
					: { problem, except_errors: p.except_errors },
			];
		case 'no_handler':
		case 'partial_handler':
			return ['all', { problem: 'no_handler', ...nameFilter(p.key) }];
		case 'no_transaction':
			return ['all', { problem, ...nameFilter(p.key) }];
		case 'retrying_jobs':
			return ['all', { problem }];
		case 'group_retrying':
			return p.waiting ? ['ready', { group_key: p.key }] : groupJobs(p.key);
		default:
			return ['ready', {}];
	}
}

// Returns the URL for a screen, with `values` as its filters.
export const screenUrl = (screen, values) => `#${screen}/${encodeURIComponent(toQuery(values))}`;

export const queueSelect = (queues, selected) =>
	h(
		'select',
		{ class: 'field', name: 'queue', 'aria-label': 'Queue' },
		h('option', { value: '' }, 'All queues'),
		queues.map((q) => h('option', { value: q.queue, selected: q.queue === selected }, q.queue)),
	);

// Returns a filter form with a queue selector and any extra fields. Submitting it updates the URL.
export function queueFilterForm(screen, queues, queue, ...fields) {
	return h(
		'div',
		{ class: 'toolbar' },
		h(
			'form',
			{
				'data-own': `${location.hash} ${queues.length}`,
				onSubmit: (form) => {
					location.hash = screenUrl(screen, Object.fromEntries(new FormData(form)));
				},
			},
			queueSelect(queues, queue),
			fields,
			h('button', { class: 'button' }, 'Find'),
		),
	);
}
