// Shared parts of the screens that show SQL commands, from schedule_sql() and enqueue_sql().

import { copyButton } from './actions.js';
import { runsCommands, session } from './api.js';
import { h } from './dom.js';
import { code, factList, panel } from './components.js';
import { scheduleUrl } from './urls.js';

// Returns a link to the schedule whose command a queue runs, or null if it isn't such a queue.
export function commandScheduleLink(queue) {
	if (!runsCommands(queue) || !queue.startsWith('sql.')) return null;
	const name = queue.slice('sql.'.length);
	return h('a', { class: 'link', href: scheduleUrl(name) }, name);
}

// Shows a job's or schedule's command. `text` is the row's masked SQL, and `facts` go above it.
export function commandPanel(row, text, facts) {
	return panel(
		{
			heading: 'Command',
			about: !session.payloads && 'The SQL is hidden, like payloads.',
			aside: row.sql && copyButton(row.unmasked.sql),
		},
		factList({
			'Runs as': row.role,
			'Defined by': row.defined_by !== row.role && row.defined_by,
			'Search path': row.search_path && code(row.search_path),
			...facts,
		}),
		row.sql && h('pre', { tabindex: '0' }, text),
	);
}
