// The schedules: whether their jobs succeeded, and when they run next. Or the past runs of one of
// them.

import { button } from './actions.js';
import { chooseQueue, only, queueAddress, valuesOf } from './addresses.js';
import { call } from './api.js';
import { h } from './dom.js';
import { scheduleResumed, scheduleRun } from './fixes.js';
import { capital, count, duration, moment, secondsOf, when } from './format.js';
import {
	actionColumn,
	badge,
	code,
	crumb,
	empty,
	faint,
	field,
	jobLink,
	jobName,
	joined,
	name,
	onPhone,
	orDash,
	panel,
	state,
	stateIcon,
	table,
	title,
} from './parts.js';
import { problemList } from './problems.js';

const PAGE_SIZE = 100; // the schedules statement returns one more row if there is another page
const MOST_PROBLEMS = 5;
// The address is #schedules/NAME for one schedule, and #schedules//FILTERS for the list.
const LIST = 'schedules/';

// For a time at which no job was enqueued: the tone and the words.
const OUTCOMES = {
	failed: ['critical', 'Not enqueued'],
	missed: ['warning', 'Missed'],
	skipped: ['notice', 'Skipped'],
	paused: ['notice', 'Paused'],
	resumed: ['notice', 'Resumed'],
};

// What has become of a run.
const resultOf = ({ outcome, job_state }) =>
	OUTCOMES[outcome] ?? (job_state ? [job_state, capital(job_state)] : ['ready', 'Enqueued']);

const isBad = run => ['critical', 'warning', 'dead', 'expired'].includes(resultOf(run)[0]);

function result(run) {
	const shown = (isBad(run) ? badge : state)(...resultOf(run));
	return run.job_state ? h('a', { href: `#job/${run.id}` }, shown) : shown;
}

function lastRuns({ runs }) {
	const results = (runs ?? []).map(resultOf);
	const label = results.map(([, text]) => text).join(', ');
	return (
		results.length > 0 &&
		h(
			'span',
			{ class: 'runs', role: 'img', 'aria-label': label, title: label },
			results.map(([tone]) => stateIcon(tone)),
		)
	);
}

function buttons(s) {
	const action = { values: { name: s.name }, queue: s.queue, style: 'plain' };
	return [
		button('Run now', { ...action, call: 'run_schedule', ...scheduleRun(s.name) }),
		s.state === 'disabled'
			? button('Resume', {
					...action,
					call: 'resume_schedule',
					done: scheduleResumed(s.name),
				})
			: button('Pause', { ...action, call: 'pause_schedule', done: `${s.name} is paused.` }),
	];
}

function next(s, at) {
	if (s.state === 'active') return when(s.next_run_at, at);
	return (
		{ disabled: badge('notice', 'Paused', 'suspended'), broken: badge('critical', 'Broken') }[
			s.state
		] ?? faint('never')
	);
}

function scheduleTable(schedules, at) {
	return table(
		'Schedules',
		[
			{
				head: 'Schedule',
				main: true,
				cell: s => [
					jobName(s.name, `#schedules/${encodeURIComponent(s.name)}`),
					onPhone('next: ', next(s, at)),
				],
			},
			{
				head: 'Last run',
				cell: s =>
					s.runs
						? [result(s.runs.at(-1)), onPhone(when(s.runs.at(-1).scheduled_at, at))]
						: faint('none yet'),
			},
			{
				head: 'When',
				class: 'wide',
				cell: s => orDash(when(s.runs?.at(-1).scheduled_at, at)),
			},
			schedules.some(s => s.error) && {
				head: 'Error',
				class: 'clip less optional',
				cell: s => code(s.error),
			},
			{ head: 'Latest runs', class: 'wide', cell: lastRuns },
			{ head: 'Next run', class: 'wide', cell: s => next(s, at) },
			{
				head: 'Expression',
				class: 'optional',
				cell: s => [name(s.cron, null, 'mono'), faint(' · ', s.timezone)],
			},
			{
				head: 'Queue',
				class: 'wide',
				cell: s => name(s.queue, queueAddress(s.queue), 'link'),
			},
			actionColumn(buttons, 'stacked'),
		],
		schedules,
		s => s.name,
	);
}

function runTable(runs) {
	return table(
		'Past runs',
		[
			{ head: 'Due', main: true, cell: r => moment(r.scheduled_at) },
			{ head: 'Result', cell: result },
			{ head: 'Job', class: 'wide', cell: r => orDash(r.id && jobLink(r.id)) },
			{
				head: 'Run time',
				class: 'num wide',
				cell: r =>
					orDash(
						r.started_at &&
							r.finished_at &&
							duration(secondsOf(r.finished_at) - secondsOf(r.started_at)),
					),
			},
			{ head: 'Detail', class: 'apart clip most wide', cell: r => code(r.error) ?? r.detail },
		],
		runs,
		r => r.scheduled_at,
	);
}

function pageLinks(values, nextAfter) {
	const link = (text, start_after, style) =>
		h('a', { class: style, href: only(LIST, { ...values, start_after }) }, text);
	return (
		(values.start_after || nextAfter) &&
		h(
			'footer',
			null,
			values.start_after && link('First page', null, 'button'),
			nextAfter && link('Next', nextAfter, 'button push'),
		)
	);
}

// With several pages, a failing schedule may not be on the current one.
function problemPanel(data, queue) {
	const problems = data.problems.filter(
		p =>
			p.kind.endsWith('_schedule') &&
			p.severity !== 'notice' &&
			p.queue === (queue ?? p.queue),
	);
	return (
		problems.length > 0 &&
		panel(
			{
				heading: 'Needs attention',
				about: problems.length > MOST_PROBLEMS && `the ${MOST_PROBLEMS} worst`,
			},
			problemList(problems.slice(0, MOST_PROBLEMS), data),
		)
	);
}

function noSchedules(chosen, query) {
	if (query) return empty('search', 'No matching schedules.');
	return empty(
		'delayed',
		chosen ? 'Schedule not found.' : 'No schedules.',
		'Create one with ',
		code("SELECT jobq.schedule('digest', '0 7 * * *', 'mail')"),
		'.',
	);
}

export default {
	title: 'Schedules',
	right: 'reads',
	async load(name, query) {
		const [{ rows }, runs] = await Promise.all([
			call('schedules', name ? { name } : valuesOf(query)),
			name ? call('schedule_runs', { name }) : null,
		]);
		return {
			rows: rows.slice(0, PAGE_SIZE),
			nextAfter: rows.length > PAGE_SIZE && rows[PAGE_SIZE - 1].name,
			runs: runs?.rows,
		};
	},
	draw(data, chosen, query) {
		const { at, rows, nextAfter, runs, queues } = data;
		const values = valuesOf(query);
		const paged = Boolean(nextAfter || values.start_after);
		const bad = rows.filter(s => s.runs && isBad(s.runs.at(-1)));
		return [
			chosen
				? title(at, [crumb('Schedules', '#schedules'), chosen])
				: title(
						at,
						'Schedules',
						joined(
							count(rows.length, 'schedule') + (paged ? ' on this page' : ''),
							bad.length > 0 && `${bad.length} with an unsuccessful last run`,
						),
					),
			paged && problemPanel(data, values.queue),
			h(
				'section',
				{ class: 'panel', 'data-key': 'schedules' },
				!chosen &&
					chooseQueue(
						LIST,
						queues.filter(q => q.reads),
						values.queue,
						field('Name contains', { name: 'contains', value: values.contains }),
					),
				rows.length > 0
					? scheduleTable([...new Set([...bad, ...rows])], at)
					: noSchedules(chosen, query),
				pageLinks(values, nextAfter),
			),
			runs &&
				rows.length > 0 &&
				panel(
					{ heading: 'Past runs', about: 'up to 100, newest first' },
					runs.length > 0 ? runTable(runs) : empty('delayed', 'This schedule has not run yet.'),
				),
		];
	},
};
