// Renders the rows from problems(), each with its cause, its impact and a button to fix it.

import { problemJobs, queueUrl, scheduleUrl } from './urls.js';
import { runsCommands } from './api.js';
import { bulkButton } from './bulk.js';
import { h } from './dom.js';
import { fixButton, fixCommand, parseJobIds } from './fixes.js';
import { backlogGrowth } from './flow.js';
import {
	epochSeconds,
	formatAge,
	formatMinute,
	formatNumber,
	pluralize,
	renderMessage,
} from './format.js';
import { jobSelection } from './jobs.js';
import { badge, buttonGroup, code, joinWithDots } from './components.js';

// For these kinds, began_at is when the oldest job became ready, not when the problem started.
const DATED_BY_OLDEST_JOB = [
	'backlog',
	'concurrency',
	'cool_down',
	'group_cool_down',
	'handler_concurrency',
	'handlers_stopped',
	'max_commands',
	'no_executor',
	'no_handler',
	'no_transaction',
	'no_worker',
	'partial_handler',
	'rate_limit',
	'read_only',
	'unconfirmed_handler',
];

// The queue's growth says nothing about these kinds, or about a group's problem.
const AFFECTS_SOME_JOBS = [
	'dead_jobs',
	'dependency_cycle',
	'no_handler',
	'no_transaction',
	'open_batch',
	'partial_handler',
	'stuck_jobs',
];

// The server reports at least this many schedule or group problems before truncating the list.
const PROBLEM_LIMIT = 100;

export const mayBeTruncated = (problems) => problems.length >= PROBLEM_LIMIT;

const jobCountText = (p) => pluralize(p.jobs, 'job', p.more_jobs);
const workerSubject = (p) => (p.key ? `Worker ${p.key}` : 'An unnamed worker');
const errorSuffix = (p) =>
	p.jobs === 1 || !p.fix_function ? '' : ` with ${p.error_kind ? 'similar' : 'various'} errors`;

// A problem without a key summarizes the groups that aren't listed individually.
const groupSubject = (p) =>
	p.key ? `Group ${p.key} in ${p.queue} is` : `More groups in ${p.queue} are`;

const handlerSubject = (p) => `${runsCommands(p.queue) ? 'A command' : 'A handler'} for ${p.queue}`;

const isOneRun = (p) => p.last_at === p.began_at;
const runCount = (p) => (isOneRun(p) ? 'a run' : 'several runs');

// Maps each problem kind to [queue status label, function that returns the problem's title].
const PROBLEM_LABELS = {
	lost_jobs: ['Jobs lost', (p) => `${p.queue} has lost ${jobCountText(p)}`],
	damage: ['Damaged', () => 'The jobq tables are damaged'],
	disabled: ['Disabled', () => 'jobq is disabled'],
	not_adopted: ['Copy', () => 'This database is a copy'],
	standby: ['Standby', () => 'This server is a standby'],
	handlers_stopped: [
		'Handlers stopped',
		(p) => `In-database handlers for ${p.queue} are stopped`,
	],
	no_executor: ['No executor', (p) => `No executor is running handlers for ${p.queue}`],
	unconfirmed_handler: ['Not confirmed', (p) => `${handlerSubject(p)} is not confirmed`],
	unusable_handler: ['Handler broken', (p) => `${handlerSubject(p)} cannot run`],
	outbox_stalled: ['Outbox stalled', (p) => `Outbox ${p.key} is stalled`],
	outbox_incomplete: ['Resend needed', (p) => `Jobs from outbox ${p.key} may be missing`],
	outbox_refused: ['Jobs rejected', (p) => `Jobs from outbox ${p.key} were rejected`],
	locked_jobs: ['Jobs locked', (p) => `An open transaction is blocking jobs in ${p.queue}`],
	silent_worker: [
		'Worker silent',
		(p) => `${workerSubject(p)} stopped responding with ${jobCountText(p)} in ${p.queue}`,
	],
	read_only: ['Read-only', (p) => `${p.queue} is stalled because the database is read-only`],
	no_worker: ['No worker', (p) => `No worker is processing ${p.queue}`],
	no_handler: [
		'No handler',
		(p) => `No worker on ${p.queue} has a handler for ${p.key ?? 'unnamed jobs'}`,
	],
	partial_handler: [
		'Mixed workers',
		(p) => `Some workers on ${p.queue} have no handler for ${p.key ?? 'unnamed jobs'}`,
	],
	no_transaction: [
		'No transaction',
		(p) => `Workers on ${p.queue} cannot begin the transaction for ${p.key ?? 'unnamed jobs'}`,
	],
	stalled_commit: ['Commits stalled', () => 'Commits are stalled'],
	group_retrying: ['Group retrying', (p) => `${groupSubject(p)} waiting for a failing job`],
	group_blocked: ['Group blocked', (p) => `${groupSubject(p)} blocked by a dead job`],
	hung_job: ['Job hung', (p) => `A job in ${p.queue} appears hung`],
	retrying_jobs: ['Retrying', (p) => `Jobs in ${p.queue} keep failing`],
	dependency_cycle: ['Jobs stuck', (p) => `Jobs in ${p.queue} are waiting for each other`],
	open_batch: ['Batch open', (p) => `Batch ${p.key} in ${p.queue} was left open`],
	full_inbox: ['Inbox full', (p) => `Job ${p.key} in ${p.queue} is refusing signals`],
	dead_jobs: [
		'Dead jobs',
		(p) => `${jobCountText(p)} in ${p.queue} failed permanently${errorSuffix(p)}`,
	],
	broken_schedule: ['Schedule broken', (p) => `Schedule ${p.key} is broken`],
	unusable_schedule: ['Schedule broken', (p) => `Schedule ${p.key} cannot enqueue its jobs`],
	dead_schedule: [
		'Run failed',
		(p) => `The last run${isOneRun(p) ? '' : 's'} of schedule ${p.key} did not complete`,
	],
	paused_schedule: ['Schedule paused', (p) => `Schedule ${p.key} is paused`],
	failed_schedule: ['Schedule failed', (p) => `Schedule ${p.key} could not enqueue its job`],
	late_schedule: ['Schedule late', (p) => `Schedule ${p.key} is overdue`],
	missed_schedule: ['Run missed', (p) => `Schedule ${p.key} has missed ${runCount(p)}`],
	skipped_schedule: ['Run skipped', (p) => `Schedule ${p.key} has skipped ${runCount(p)}`],
	long_command: [
		'Running long',
		(p) => `Schedule ${p.key} is skipping runs while one is still running`,
	],
	max_commands: ['At limit', (p) => `Commands in ${p.queue} are waiting for a free process`],
	command_warning: [
		'Warning',
		(p) =>
			p.key
				? `The last run of schedule ${p.key} raised a warning`
				: `${pluralize(p.jobs, 'command')} in ${p.queue} raised a warning`,
	],
	stuck_jobs: ['Jobs stuck', (p) => `Jobs in ${p.queue} are waiting for failed dependencies`],
	backlog: ['Behind', (p) => `${p.queue} is falling behind`],
	lost_leases: ['Leases expiring', (p) => `Leases in ${p.queue} keep expiring`],
	queue_paused: ['Paused', (p) => `Queue ${p.queue} is paused`],
	group_paused: ['Group paused', (p) => `${groupSubject(p)} paused`],
	cool_down: ['Cooling down', (p) => `${p.queue} is cooling down`],
	group_cool_down: ['Group cooling down', (p) => `Group ${p.key} in ${p.queue} is cooling down`],
	rate_limit: ['At rate limit', (p) => `${p.queue} is at its rate limit`],
	concurrency: ['At limit', (p) => `All slots in ${p.queue} are in use`],
	handler_concurrency: [
		'At limit',
		(p) => `Handlers for ${p.queue} are at their concurrency limit`,
	],
	pending_update: ['Update pending', () => 'The extension has not been updated yet'],
	max_queues: ['Many queues', () => 'The server is running out of queue slots'],
	overdue_history: ['History overdue', () => 'Old history cannot be deleted'],
	dead_rows: ['Vacuum behind', (p) => `Vacuum is falling behind on ${p.key}`],
	bloated_index: ['Index bloated', (p) => `Index ${p.key} is bloated`],
};

// `summary` is set only when the role isn't allowed to see the problem's details.
export const problemTitle = (p) =>
	p.summary ? `${p.queue}: ${p.summary}` : (PROBLEM_LABELS[p.kind]?.[1](p) ?? p.kind);

// Identifies a problem across refreshes. Summaries have no key, so fall back to their index.
function problemKey(p, i) {
	if (p.summary) return i;
	if (p.kind === 'stuck_jobs') return joinWithDots(p.job_id, p.fix_function, p.key);
	return p.kind === 'dead_jobs' && p.fix_function ? p.error_kind : p.key;
}

// Returns a queue's status badge, given its most severe problem.
export function problemBadge(p) {
	const stalled = p.kind === 'silent_worker' && p.waiting > 0;
	return badge(p.severity, stalled ? 'Stalled' : (PROBLEM_LABELS[p.kind]?.[0] ?? p.kind));
}

export const workersLink = () => h('a', { href: '#workers' }, 'View workers');

// Describes a problem's cause. `workers` holds the jobq.workers rows, if the screen loaded them.
export function problemDetail(p, workers = []) {
	if (p.summary) return `You need the read privilege on queue "${p.queue}" to see details.`;
	const lastError = p.error && [' Last error: ', code(p.error)];
	const job = h('a', { href: `#job/${p.job_id}` }, `Job ${p.job_id}`);
	const viewJobs = h('a', { href: queueUrl(p.queue, ...problemJobs(p)) }, 'View jobs');
	switch (p.kind) {
		case 'silent_worker': {
			const idle = workers.find((w) => w.queue === p.queue && w.state === 'idle');
			return [
				`Its last heartbeat was at ${formatMinute(p.began_at)}. `,
				idle && [h('a', { href: '#workers' }, idle.worker), ' is idle and can take over.'],
			];
		}
		case 'group_blocked':
			if (!p.key) return renderMessage(p.message);
			return [job, p.error ? [' failed with ', code(p.error)] : ' is dead.'];
		case 'dead_jobs':
			if (!p.fix_function) return [renderMessage(p.message), ' ', viewJobs];
			if (p.jobs === 1 && !p.more_jobs)
				return [job, p.error ? [' failed with ', code(p.error)] : ' is dead.'];
			return [
				p.error && ['For example, ', code(p.error), '. '],
				`The most recent job failed at ${formatMinute(p.last_at)}. `,
				viewJobs,
			];
		case 'command_warning':
			return [
				job,
				' completed, but may have skipped some of its work',
				p.error ? [': ', code(p.error)] : '.',
			];
		case 'long_command':
			return [
				renderMessage(p.message),
				' ',
				h('a', { href: scheduleUrl(p.key) }, 'View runs'),
			];
		case 'retrying_jobs':
			return [renderMessage(p.message), lastError, ' ', p.job_id && [job, ' · '], viewJobs];
		case 'group_retrying':
		case 'backlog':
		case 'no_handler':
		case 'partial_handler':
		case 'no_transaction': {
			if (p.kind === 'group_retrying' && !p.key) return [renderMessage(p.message), lastError];
			const hasJobLink = p.job_id && p.kind !== 'group_retrying'; // its message has one
			const links = [hasJobLink && [' ', job, ' ·'], ' ', viewJobs];
			return [renderMessage(p.message), lastError, links];
		}
		case 'stuck_jobs':
			return [
				renderMessage(p.message),
				p.job_id && p.jobs > 1 && [' ', job, ' is one of those waiting.'],
			];
		case 'no_worker':
			return [renderMessage(p.message), ' ', workersLink()];
		case 'queue_paused':
		case 'group_paused':
			if (!p.paused_by) return renderMessage(p.message);
			return `Paused by ${p.paused_by}${p.pause_reason ? `: “${p.pause_reason}”` : '.'}`;
		case 'not_adopted':
			return [
				'Jobs do not run in a copied database. The extension owner can call ',
				code('jobq.adopt()'),
				' to start running them here.',
			];
		default:
			return [renderMessage(p.message), lastError, fixCommand(p)];
	}
}

// Returns the button that fixes a problem. If the fix selects dead jobs by their error, because
// there are too many to name, the button retries the jobs on the problem's list.
export function problemButton(p, style) {
	if (p.fix_function !== 'redrive' || parseJobIds(p.fix_arguments).length > 0)
		return fixButton(p, style);
	const selection = jobSelection(p.queue, ...problemJobs(p));
	const warning = p.needs_decision && p.message;
	return bulkButton('retry', { ...selection, warning }, 'Retry all with this error', style);
}

function problemImpact(p, flow) {
	const growthPerMinute = Math.round(backlogGrowth(flow));
	const affectsWholeQueue = !(AFFECTS_SOME_JOBS.includes(p.kind) || p.kind.startsWith('group'));
	if (!p.waiting && !p.jobs)
		return p.queue && h('small', null, h('a', { href: queueUrl(p.queue) }, p.queue));
	const jobs = p.waiting ? pluralize(p.waiting, 'job', p.more_waiting) : jobCountText(p);
	const how = p.waiting
		? 'waiting'
		: ({ dead_jobs: 'dead', silent_worker: 'held' }[p.kind] ?? 'affected');
	const failedRuns = p.kind === 'dead_schedule' && !p.waiting;
	const impact = failedRuns
		? `${pluralize(p.jobs, 'run', p.more_jobs)} failed`
		: `${jobs} ${how}`;
	return [
		h(
			'b',
			null,
			p.waiting_job
				? h('a', { class: 'link', href: `#job/${p.waiting_job}` }, impact)
				: impact,
		),
		h(
			'small',
			null,
			p.kind === 'dead_jobs' && p.waiting
				? 'blocked by dead jobs'
				: [
						p.queue && h('a', { href: queueUrl(p.queue) }, p.queue),
						p.waiting &&
							affectsWholeQueue &&
							growthPerMinute > 0 &&
							`, up about ${formatNumber(growthPerMinute)}/min`,
					],
		),
	];
}

function problemAge(p, at) {
	if (!p.began_at) return null;
	const age = formatAge(epochSeconds(at) - epochSeconds(p.began_at));
	const since = `since ${formatMinute(p.began_at)}`;
	if (p.began_earlier) return [`${age} or more`, h('small', null, `${since} or earlier`)];
	const oldest = p.waiting && DATED_BY_OLDEST_JOB.includes(p.kind);
	return [oldest ? `oldest job ${age}` : age, h('small', null, oldest && 'waiting ', since)];
}

export function problemRow({ key, severity, title, detail, effect, since, buttons }) {
	return h(
		'li',
		{ class: 'problem', 'data-key': key },
		badge(severity),
		h('div', { class: 'cause' }, h('h3', null, title), h('p', null, detail)),
		h('div', { class: 'effect' }, effect),
		h('div', { class: 'since' }, since),
		buttonGroup(buttons),
	);
}

// Renders a list of problems. The first problem's fix is styled as the screen's primary button.
export function problemList(problems, { at, workers, minutes }) {
	return h(
		'ol',
		{ class: 'problems' },
		problems.map((p, i) =>
			problemRow({
				key: joinWithDots(p.kind, p.queue, problemKey(p, i)),
				severity: p.severity,
				since: problemAge(p, at),
				title: problemTitle(p),
				detail: problemDetail(p, workers),
				effect: problemImpact(p, minutes?.get(p.queue)),
				buttons: problemButton(p, (i === 0 && 'primary') || ''),
			}),
		),
	);
}
