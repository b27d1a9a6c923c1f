// Shared parts of the screens that show SQL commands, from schedule_sql() and enqueue_sql().

import { copyButton } from './actions.js';
import { runsCommands, session } from './api.js';
import { h } from './dom.js';
import { code, factList, faint, jobName, orDash, panel } from './components.js';
import { scheduleUrl } from './urls.js';

// Returns the name of the schedule whose command a queue runs, or null if it isn't such a queue.
export const commandSchedule = (queue) =>
	runsCommands(queue) && queue.startsWith('sql.') ? queue.slice('sql.'.length) : null;

export function commandScheduleLink(queue) {
	const name = commandSchedule(queue);
	return name && h('a', { class: 'link', href: scheduleUrl(name) }, name);
}

// Names a job in a list. A command has no name of its own, unless enqueue_sql() gave it one.
export const nameCell = ({ name, queue }) =>
	orDash(
		jobName(name ?? commandSchedule(queue)) || (runsCommands(queue) && faint('SQL command')),
	);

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
