// URL helpers. The current screen and its filters are encoded in the URL fragment.

import { h } from './dom.js';

const toQuery = (values) =>
	new URLSearchParams(Object.entries(values).filter(([, value]) => value));

export const parseQuery = (query) => Object.fromEntries(new URLSearchParams(query));

// Returns the URL for a queue's screen. If `state` is omitted, it lists jobs in all states.
export const queueUrl = (queue, state = '', values = {}) =>
	'#' +
	['queue', queue, state, toQuery(values)].map(encodeURIComponent).join('/').replace(/\/+$/, '');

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
