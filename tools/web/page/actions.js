// Buttons that change something. Each one calls one function of jobq, perhaps after a question.

import { hasPrivilege, isActionAvailable, requiredPrivileges, sendChange, session } from './api.js';
import { escapeInvisible, h } from './dom.js';
import { formatList, formatNumber, pluralize } from './format.js';
import { code, icon, reasonRow } from './components.js';

const byId = (id) => document.getElementById(id);
const TOAST_MS = 15000; // milliseconds for which the outcome of a click is shown
const BATCH_SIZE = 1000; // jobs that one call changes
let toastTimer = 0;
let dialogsOpened = 0;

// Why a function has had no effect, if its result is 0, false or not_found.
const JOBS_CHANGED = 'The jobs have changed state or are locked by another transaction.';
const NO_EFFECT_REASONS = {
	cancel: 'The jobs have already finished.',
	close_batch: 'The batch was already closed.',
	delete_jobs: 'The jobs are active or no longer exist.',
	end_leases: 'The worker no longer holds the jobs, or a transaction has locked them.',
	purge_queue: JOBS_CHANGED,
	redrive:
		'The jobs are no longer dead, are locked, or have unique keys that are already in use.',
	run_now: `${JOBS_CHANGED} Rate limits and unique key conflicts can also keep a job waiting.`,
	signal: 'The job has already finished.',
	start_handlers: 'In-database handlers were already running.',
	undrain_worker: 'The worker was not draining.',
};

// Returns true if the role has the privilege that the function needs on the queue.
function isAllowed({ call, queue }) {
	return (
		!['manage', 'enqueue'].includes(requiredPrivileges[call]) ||
		hasPrivilege(queue, requiredPrivileges[call])
	);
}

// Makes a button. Where the function is not offered, there is none. An action has:
//	call, values	the function and its arguments: an object, or JSON text
//	queue		the queue that it changes
//	done		what is shown after it: a text, or a function of the result
//	style, icon	primary, danger or plain, and an icon. With "iconOnly", only the icon is seen
//	prompt, about	a question that is asked first, and what will happen. Each action that cannot be
//			undone has both
//	confirmLabel, cancelLabel	the words of the buttons that answer it
//	inputs		values that are asked for: the label, a hint, the name of the argument, and the
//			other attributes of each field. The function gets those that the user has changed
//	followUp	a second way to say yes: its label and done, and a call with values that follows
//	total		the highest number of jobs, if the function has an argument max_jobs
//	perform		an async function that asks and makes the calls itself, instead of the above. It
//			returns true if the screen needs a refresh
export function actionButton(label, action) {
	if (!isActionAvailable(action.call, action.queue)) return null;
	// A button that pauses or resumes is the same one, so it keeps the focus. Others are not: what
	// is under the pointer or has the focus does not become another button.
	const variant = action.values?.head ?? action.inputs?.[0].name;
	const key = [action.call.replace(/^resume/, 'pause'), variant].join(' ');
	const words = label + (action.style === 'danger' ? '…' : '');
	return h(
		'button',
		{
			type: 'button',
			class: `button ${action.style ?? ''}`,
			'data-key': key,
			onAction: { ...action, label },
			'aria-disabled': isAllowed(action) ? null : 'true',
			title: action.iconOnly ? escapeInvisible(label) : null,
		},
		action.icon && icon(action.icon, ''),
		h('span', { class: action.iconOnly && 'unseen' }, words),
	);
}

// Makes a button that only changes what is shown.
export function viewButton(label, onAction, style = '') {
	return h('button', { type: 'button', class: `button ${style}`, onAction }, label);
}

// Browsers have no clipboard for a page that they get without TLS from another computer.
export function copyButton(text) {
	return (
		navigator.clipboard &&
		viewButton(
			'Copy',
			() => {
				navigator.clipboard.writeText(text).then(
					() => showToast('Copied.'),
					(error) => showToast('', error.message),
				);
			},
			'plain push',
		)
	);
}

// The statement with which the owner of a queue grants a privilege to the role.
export function grantStatement(queue, privilege = 'read') {
	const quoted = (text) => `'${text.replaceAll("'", "''")}'`;
	return `SELECT jobq.grant_queue(${quoted(queue)}, ${quoted(session.role)}, '{${privilege}}')`;
}

// The panel that says what the role may not see of these queues. Returns false if there are none.
// The server just leaves out such rows, which would look as if all were well.
export function noAccessPanel(what, queues) {
	const names = queues.map((q) => q.queue);
	return (
		names.length > 0 &&
		h(
			'section',
			{ class: 'panel', 'data-key': 'withheld' },
			reasonRow('notice', `Your role cannot view ${what} for ${formatList(names)}.`, [
				'The queue owner can grant access: ',
				code(grantStatement(names[0])),
			]),
		)
	);
}

// Shows an outcome for some time, or a failure until the next one.
export function showToast(outcome, failure = '') {
	byId('outcome').textContent = escapeInvisible(outcome);
	byId('failure').textContent = escapeInvisible(failure);
	clearTimeout(toastTimer);
	toastTimer = setTimeout(() => {
		byId('outcome').textContent = '';
	}, TOAST_MS);
}

function dialogField({ label, hint, value, ...attributes }) {
	const common = { spellcheck: 'false', autocomplete: 'off', ...attributes };
	return h(
		'label',
		null,
		h('span', null, label, ' ', hint && h('small', null, hint)),
		attributes.rows
			? h('textarea', common, new Text(value ?? ''))
			: h('input', { value, ...common }),
	);
}

// Opens the dialog, and returns a function that tells whether it is still open for this action.
export function openDialog(action) {
	const opened = ++dialogsOpened;
	const dialog = byId('question');
	byId('question-title').textContent = escapeInvisible(action.prompt ?? action.label);
	byId('question-text').textContent = escapeInvisible(action.about || '');
	byId('inputs').replaceChildren(...(action.inputs ?? []).map(dialogField));
	byId('refusal').textContent = '';
	byId('no').textContent = action.cancelLabel ?? 'Cancel';
	byId('no').onclick = () => dialog.close();
	byId('yes').textContent = escapeInvisible(action.confirmLabel ?? action.label);
	byId('yes').className = `button ${action.style === 'danger' ? 'danger' : 'primary'}`;
	byId('also').textContent = action.followUp?.label ?? '';
	byId('also').hidden = !action.followUp;
	byId('yes').hidden = byId('yes').disabled = false;
	byId('progress').hidden = true;
	dialog.showModal();
	(dialog.querySelector('input, textarea') ?? byId('no')).focus();
	dialog.querySelector('input:focus')?.select();
	return () => dialog.open && opened === dialogsOpened;
}

// Waits for an answer in the dialog. Returns the values that were changed and whether the second
// way was chosen, or null if the answer is no.
export function waitForConfirmation() {
	const dialog = byId('question');
	return new Promise((resolve) => {
		// The event comes late, so it can be that of an earlier question.
		dialog.onclose = () => dialog.open || resolve(null);
		byId('answer').onSubmit = (form, submitter) =>
			resolve({
				followUp: submitter === byId('also'),
				changed: Object.fromEntries(
					[...form.querySelectorAll('input, textarea')]
						.filter((field) => field.value !== field.defaultValue)
						.map((field) => [field.name, field.value]),
				),
			});
	});
}

// Calls the function until it finds no more jobs, or the user closes the dialog.
async function runInBatches(action, values) {
	let done = 0;
	if (!byId('question').open) openDialog(action);
	byId('yes').hidden = true;
	byId('no').textContent = 'Stop';
	Object.assign(byId('progress'), { hidden: false, max: action.total, value: 0 });
	while (byId('question').open && done < action.total) {
		byId('question-text').textContent = `${formatNumber(done)} jobs processed so far`;
		const n = Number(
			await sendChange(action.call, {
				...values,
				max_jobs: Math.min(BATCH_SIZE, action.total - done),
			}),
		);
		done += n;
		byId('progress').value = done;
		if (n === 0) break;
	}
	return done;
}

// Calls the function of an action, and says what it has done.
async function runAction(action, { changed, followUp }) {
	const values = action.inputs ? { ...action.values, ...changed } : action.values;
	const edits = action.inputs?.some((field) => 'value' in field);
	let result;
	if (action.total > BATCH_SIZE) result = await runInBatches(action, values);
	else if (!edits || Object.keys(changed).length > 0)
		result = await sendChange(
			action.call,
			action.total ? { ...values, max_jobs: action.total } : values,
		);
	else if (!followUp) return;
	if (followUp) result = await sendChange(action.followUp.call, action.followUp.values);
	reportResult(followUp ? action.followUp : action, result);
}

// Says what a call has done. It is a failure if that is nothing, or less than the user has chosen.
function reportResult({ label, call, values, done }, result) {
	const why = NO_EFFECT_REASONS[call];
	if (why && [0, false, 'not_found'].includes(result)) {
		showToast('', `${label}: Nothing was changed. ${why}`);
		return;
	}
	const skipped = values?.job_ids?.length - result;
	showToast(
		typeof done === 'function' ? done(result) : done,
		skipped > 0 ? `${label}: Skipped ${pluralize(skipped, 'job')}. ${why}` : '',
	);
}

export function describeError(error, action) {
	const grant =
		error.status === 403 &&
		requiredPrivileges[action.call] === 'grant' &&
		'The extension owner can grant access: ' +
			`GRANT EXECUTE ON FUNCTION jobq.${action.call} TO "${session.role}"`;
	return [
		`${action.label}: ${error.message.replace(/\.?$/, '.')}`,
		error.detail,
		error.hint,
		grant,
	]
		.filter(Boolean)
		.join(' ');
}

// Does what a button is for. "refresh" asks the server again and draws the screen. If the server
// refuses a value, the dialog stays open, so that the user can correct it.
export async function handleAction(action, refresh) {
	showToast('');
	if (!isAllowed(action)) {
		const privilege = requiredPrivileges[action.call];
		showToast(
			'',
			`You need the ${privilege} privilege on ${action.queue}. The queue owner can grant it: ` +
				`${grantStatement(action.queue, privilege)}`,
		);
		return;
	}
	if (action.perform) {
		if (await action.perform()) refresh();
		return;
	}
	if (action.prompt) openDialog(action);
	for (let answer; (answer = action.prompt ? await waitForConfirmation() : {});) {
		try {
			await runAction(action, answer);
		} catch (error) {
			if (action.inputs && byId('question').open && [400, 409].includes(error.status)) {
				byId('refusal').textContent = escapeInvisible(describeError(error, action));
				continue;
			}
			showToast('', describeError(error, action));
		}
		break;
	}
	byId('question').close();
	refresh();
}
