// The schedules: whether they ran, and when they run next. Or the past runs of one of them.

import { call } from './api.js';
import { button } from './actions.js';
import { clock, h, table, when } from './dom.js';

function buttons(s) {
	const values = { name: s.name };
	return [
		button('Run now', { call: 'run_schedule', values, queue: s.queue, done: id => `Job ${id} is enqueued.` }),
		s.state === 'disabled'
			? button('Resume', { call: 'resume_schedule', values, queue: s.queue, done: `${s.name} is scheduled again.` })
			: button('Pause', { call: 'pause_schedule', values, queue: s.queue, done: `${s.name} is paused.` }),
	];
}

function pastRuns(runs, at) {
	return runs.length === 0 ? h('p', null, 'It has not run yet.') : table('Past runs', [
		{ head: 'due', class: 'name', cell: r => clock(r.instant) },
		{ head: 'outcome', cell: r => r.id ? h('a', { href: `#job/${r.id}` }, r.outcome) : r.outcome },
		{ head: 'processed', class: 'headed', cell: r => when(r.at, at) },
		{ head: 'detail', class: 'text wide', cell: r => r.detail },
	], runs, r => r.instant);
}

export default {
	title: 'Schedules',
	async load(name) {
		const [{ at, rows }, runs] = await Promise.all([call('schedules'), name ? call('schedule_runs', { name }) : null]);
		return { at, rows: rows.filter(s => !name || s.name === name), runs: runs?.rows };
	},
	draw: ({ at, rows, runs }, name) => [
		h('h1', null, name ? `Schedule ${name}` : 'Schedules'),
		rows.length === 0
			? h('p', null, 'No schedules. The function jobq.schedule() makes one.')
			: table('Schedules', [
				{ head: 'schedule', class: 'name', cell: s => h('a', { href: `#schedules/${encodeURIComponent(s.name)}` }, s.name) },
				{ head: 'cron', cell: s => [h('code', null, s.cron), ` ${s.timezone}`] },
				{ head: 'queue', cell: s => s.queue },
				{
					head: 'last', class: 'text headed', cell: s => s.last_run ? [
						when(s.last_run, at), ' ',
						s.last_job ? h('a', { href: `#job/${s.last_job}` }, s.last_outcome) : s.last_outcome,
						s.last_error && h('span', { class: 'error' }, ` ${s.last_error}`),
					] : 'never',
				},
				{
					head: 'next', class: 'headed', cell: s => s.state === 'active' ? when(s.next_run, at)
						: h('em', null, s.state === 'disabled' ? 'paused' : s.state),
				},
				{ head: 'actions', class: 'do below', cell: buttons },
			], rows, s => s.name),
		runs && [h('h2', null, 'The last 100 runs'), pastRuns(runs, at)],
	],
};
