// The Schedules screen: recent results and next run times, or a single schedule's run history.

import { actionButton } from './actions.js';
import { parseQuery, queueFilterForm, queueUrl, scheduleUrl, screenUrl } from './urls.js';
import { fetchRows, runsCommands } from './api.js';
import { commandPanel } from './commands.js';
import { h } from './dom.js';
import { runScheduleOptions, scheduleResumedMessage } from './fixes.js';
import {
	capitalize,
	formatDuration,
	formatTimestamp,
	pluralize,
	relativeTime,
	timeElement,
} from './format.js';
import {
	actionColumn,
	badge,
	breadcrumb,
	code,
	colored,
	emptyState,
	factList,
	faint,
	field,
	jobLink,
	jobName,
	joinWithDots,
	mobileOnly,
	nameLabel,
	orDash,
	pageHeader,
	panel,
	stateIcon,
	stateLabel,
	table,
} from './components.js';
import { rerunButton } from './job-actions.js';
import { problemList } from './problems.js';
import { isRevealed, withRevealButtons } from './reveal.js';

const PAGE_SIZE = 100; // the "schedules" statement returns an extra row if there is a next page
const MAX_PROBLEMS = 5;
const COMMAND_KINDS = ['long_command', 'command_warning', 'dead_schedule'];
// The URL is #schedules/NAME for a single schedule, and #schedules//FILTERS for the list.
const LIST_PATH = 'schedules/';

// The [tone, label] for each outcome in which no job was enqueued.
const OUTCOMES = {
	failed: ['critical', 'Not enqueued'],
	missed: ['warning', 'Missed'],
	skipped: ['notice', 'Skipped'],
	paused: ['notice', 'Paused'],
	resumed: ['notice', 'Resumed'],
	unscheduled: ['notice', 'Unscheduled'],
};

// Returns the [tone, label] for a run's outcome.
const runOutcome = ({ outcome, job_state }) =>
	OUTCOMES[outcome] ?? (job_state ? [job_state, capitalize(job_state)] : ['ready', 'Enqueued']);

const isUnsuccessful = (run) =>
	['critical', 'warning', 'dead', 'expired'].includes(runOutcome(run)[0]);

function runBadge(run) {
	const shown = (isUnsuccessful(run) ? badge : stateLabel)(...runOutcome(run));
	return run.job_state ? h('a', { href: `#job/${run.id}` }, shown) : shown;
}

function lastRuns({ runs }) {
	const results = (runs ?? []).map(runOutcome);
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

function scheduleButtons(s) {
	const action = { values: { name: s.name }, queue: s.queue, style: 'plain' };
	return [
		actionButton('Run now', { ...action, call: 'run_schedule', ...runScheduleOptions(s.name) }),
		s.state === 'disabled'
			? actionButton('Resume', {
					...action,
					call: 'resume_schedule',
					done: scheduleResumedMessage(s.name),
				})
			: actionButton('Pause', {
					...action,
					call: 'pause_schedule',
					done: `${s.name} is paused.`,
				}),
	];
}

function nextRunCell(s, at) {
	if (s.state === 'active') return relativeTime(s.next_run_at, at);
	return (
		{ disabled: badge('notice', 'Paused', 'suspended'), broken: badge('critical', 'Broken') }[
			s.state
		] ?? faint('never')
	);
}

// Converts an offset such as UTC+3 to the form that browsers know, +03:00.
const browserZoneName = (timezone) =>
	timezone.replace(
		/^(?:UTC|GMT)?([+-])(\d\d?):?(\d\d)?$/i,
		(_, sign, hours, minutes = '00') => `${sign}${hours.padStart(2, '0')}:${minutes}`,
	);

// Formats the next run in the schedule's time zone, or in the viewer's if the browser lacks it.
function nextRunTime({ next_run_at, timezone }) {
	try {
		const timeZone = browserZoneName(timezone);
		return `${new Date(next_run_at).toLocaleString('sv-SE', { timeZone })} ${timezone}`;
	} catch {
		return `${formatTimestamp(next_run_at)} (scheduled in ${timezone})`;
	}
}

// Returns when the last run was enqueued, which can be long after it was due.
function lastRunTime({ last_run: run }, at) {
	const time = run?.id ? run.at : run?.scheduled_at;
	return time && relativeTime(time, at);
}

function lastRunCell(s, at) {
	if (!s.last_run) return faint('none yet');
	const skippedSince = s.last_run.id && s.runs.at(-1).outcome === 'skipped';
	return [
		runBadge(s.last_run),
		skippedSince && h('div', { class: 'faint second-line' }, 'then skipped'),
		mobileOnly(lastRunTime(s, at)),
	];
}

function timingPanel(s) {
	const facts = {
		Expression: code(s.cron),
		'Time zone': s.timezone,
		'Next run': s.state === 'active' && nextRunTime(s),
	};
	return panel({ heading: 'Timing' }, factList(facts));
}

// Shows a schedule's command, if it has one, and its payload.
function definitionPanel(s, isCommand) {
	const text = (column) =>
		s[column] && withRevealButtons((isRevealed(s) ? s.unmasked : s)[column], s);
	if (isCommand) return commandPanel(s, text('sql'), { Payload: code(text('payload')) });
	return s.payload && panel({ heading: 'Payload' }, h('pre', { tabindex: '0' }, text('payload')));
}

function scheduleTable(schedules, at) {
	return table(
		'Schedules',
		[
			{
				head: 'Schedule',
				main: true,
				cell: (s) => [
					jobName(s.name, scheduleUrl(s.name)),
					mobileOnly('next: ', nextRunCell(s, at)),
				],
			},
			{ head: 'Last run', cell: (s) => lastRunCell(s, at) },
			{
				head: 'When',
				class: 'wide',
				cell: (s) => orDash(lastRunTime(s, at)),
			},
			schedules.some((s) => s.error) && {
				head: 'Error',
				class: 'clip less optional',
				cell: (s) => code(s.error),
			},
			{ head: 'Latest runs', class: 'wide', cell: lastRuns },
			{
				head: 'Next run',
				class: 'wide',
				cell: (s) => [
					nextRunCell(s, at),
					h(
						'div',
						{ class: 'faint second-line' },
						s.state === 'active' ? nextRunTime(s) : s.timezone,
					),
				],
			},
			{
				head: 'Expression',
				class: 'optional',
				cell: (s) => nameLabel(s.cron, null, 'mono'),
			},
			{
				head: 'Queue',
				class: 'wide',
				cell: (s) => [
					nameLabel(s.queue, queueUrl(s.queue), 'link'),
					s.sql && h('div', { class: 'faint second-line excerpt' }, code(s.sql)),
				],
			},
			actionColumn(scheduleButtons, 'stacked'),
		],
		schedules,
		(s) => s.name,
	);
}

// Lists what a run left behind, one line each. A command's result is a tag, which needs no quotes.
function runDetails(r, isCommand) {
	const result = isCommand ? r.result?.replace(/^"|"$/g, '') : r.result;
	return [
		code(r.error ?? result),
		r.warned && [colored('warning', 'Warning'), ' ', code(r.warning)],
		r.sql && [
			h('a', { class: 'link', href: `#job/${r.id}` }, 'Ran other SQL:'),
			' ',
			code(r.sql),
		],
		r.detail && faint(r.detail),
	]
		.filter(Boolean)
		.map((line) => h('div', { class: 'excerpt' }, line));
}

function runTable(runs, isCommand, queue) {
	const runAgain = (r) =>
		r.can_rerun && rerunButton({ id: r.id, queue, state: r.job_state }, [], 'plain');
	return table(
		'Past runs',
		[
			{
				head: 'Due',
				main: true,
				cell: (r) => [timeElement(r.scheduled_at), mobileOnly(runDetails(r, isCommand))],
			},
			{
				head: 'Outcome',
				cell: (r) => [
					runBadge(r),
					r.duration !== null && mobileOnly(formatDuration(r.duration)),
				],
			},
			{ head: 'Job', class: 'wide', cell: (r) => orDash(r.id && jobLink(r.id)) },
			{
				head: 'Started',
				class: 'wide',
				cell: (r) => orDash(r.started_at && timeElement(r.started_at)),
			},
			{
				head: 'Run time',
				class: 'num wide',
				cell: (r) => orDash(formatDuration(r.duration)),
			},
			{
				head: 'Result',
				class: 'apart clip most wide',
				cell: (r) => runDetails(r, isCommand),
			},
			runs.some((r) => r.can_rerun) && actionColumn(runAgain, 'wide'),
		],
		runs,
		(r) => r.scheduled_at,
	);
}

function pageLinks(values, nextAfter) {
	const link = (text, start_after, style) =>
		h('a', { class: style, href: screenUrl(LIST_PATH, { ...values, start_after }) }, text);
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

// Lists problems that the table doesn't show: a command's warnings, long runs and failures, and if
// the list is paged, any failing schedule.
function problemPanel(data, queue, paged) {
	const problems = data.problems.filter(
		(p) =>
			((paged && p.kind.endsWith('_schedule')) ||
				(runsCommands(p.queue) && COMMAND_KINDS.includes(p.kind) && p.key)) &&
			p.severity !== 'notice' &&
			p.queue === (queue ?? p.queue),
	);
	return (
		problems.length > 0 &&
		panel(
			{
				heading: 'Needs attention',
				about: problems.length > MAX_PROBLEMS && `the ${MAX_PROBLEMS} worst`,
			},
			problemList(problems.slice(0, MAX_PROBLEMS), data),
		)
	);
}

function noSchedules(chosen, query) {
	if (query) return emptyState('search', 'No matching schedules.');
	return emptyState(
		'delayed',
		chosen ? 'Schedule not found.' : 'No schedules.',
		'Create one with ',
		code("SELECT jobq.schedule('digest', '0 7 * * *', 'mail')"),
		'.',
	);
}

export default {
	title: 'Schedules',
	requiredAccess: 'reads',
	async load(name, query) {
		const [{ rows }, runs] = await Promise.all([
			fetchRows('schedules', name ? { name } : parseQuery(query)),
			name ? fetchRows('schedule_runs', { name }) : null,
		]);
		return {
			rows: rows.slice(0, PAGE_SIZE),
			nextAfter: rows.length > PAGE_SIZE && rows[PAGE_SIZE - 1].name,
			runs: runs?.rows,
		};
	},
	draw(data, chosen, query) {
		const { at, rows, nextAfter, runs, queues } = data;
		const values = parseQuery(query);
		const paged = Boolean(nextAfter || values.start_after);
		const isCommand = Boolean(chosen) && typeof rows[0]?.search_path === 'string';
		const unsuccessful = rows.filter((s) => s.last_run && isUnsuccessful(s.last_run));
		return [
			chosen
				? pageHeader(at, [breadcrumb('Schedules', '#schedules'), chosen])
				: pageHeader(
						at,
						'Schedules',
						joinWithDots(
							pluralize(rows.length, 'schedule') + (paged ? ' on this page' : ''),
							unsuccessful.length > 0 &&
								`${unsuccessful.length} with an unsuccessful last run`,
						),
					),
			(!chosen || isCommand) &&
				problemPanel(data, chosen ? rows[0].queue : values.queue, paged),
			h(
				'section',
				{ class: 'panel', 'data-key': 'schedules' },
				!chosen &&
					queueFilterForm(
						LIST_PATH,
						queues.filter((q) => q.reads),
						values.queue,
						field('Name contains', { name: 'contains', value: values.contains }),
					),
				rows.length > 0
					? scheduleTable([...new Set([...unsuccessful, ...rows])], at)
					: noSchedules(chosen, query),
				pageLinks(values, nextAfter),
			),
			chosen && rows.map((s) => definitionPanel(s, isCommand)),
			chosen && rows.map(timingPanel),
			runs &&
				rows.length > 0 &&
				panel(
					{ heading: 'Past runs', about: 'up to 100, newest first' },
					runs.length > 0
						? runTable(runs, isCommand, rows[0].queue)
						: emptyState('delayed', 'This schedule has not run yet.'),
				),
		];
	},
};
