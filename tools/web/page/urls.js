// The addresses of screens. What one looks at stands behind the # of the address.

import { h } from './dom.js';

const toQuery = (values) =>
	new URLSearchParams(Object.entries(values).filter(([, value]) => value));

export const parseQuery = (query) => Object.fromEntries(new URLSearchParams(query));

// Without a state, the screen of a queue chooses one.
export const queueUrl = (queue, state = '', values = {}) =>
	'#' +
	['queue', queue, state, toQuery(values)].map(encodeURIComponent).join('/').replace(/\/+$/, '');

// The address of a screen that shows only what has these values.
export const screenUrl = (screen, values) => `#${screen}/${encodeURIComponent(toQuery(values))}`;

export const queueSelect = (queues, selected) =>
	h(
		'select',
		{ class: 'field', name: 'queue', 'aria-label': 'Queue' },
		h('option', { value: '' }, 'All queues'),
		queues.map((q) => h('option', { value: q.queue, selected: q.queue === selected }, q.queue)),
	);

// The form that chooses a queue, and more if there are other fields, for the address above.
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
