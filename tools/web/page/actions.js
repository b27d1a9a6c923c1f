// Action buttons. Each calls one jobq function, optionally after a confirmation dialog.

import { hasPrivilege, isActionAvailable, requiredPrivileges, sendChange, session } from './api.js';
import { ignoreRepeats } from './clicks.js';
import { withConsequences } from './consequences.js';
import { escapeInvisible, h } from './dom.js';
import { formatList, pluralize, serverTime } from './format.js';
import { code, icon, reasonRow } from './components.js';

const byId = (id) => document.getElementById(id);
const TOAST_MS = 15000; // how long a success toast stays visible
let toastTimer = 0;
let dialogsOpened = 0;

// A dialog keeps sending what the user saw when it was opened, so a refusal would only be repeated.
const REOPEN_DIALOG = 'To start from the current state, close this dialog and open it again.';

// Explanations to show when a function returns 0, false or not_found.
const JOBS_CHANGED = 'The jobs have run or changed state, or another transaction has locked them.';
const NO_EFFECT_REASONS = {
	cancel: 'The jobs are no longer waiting or active.',
	close_batch: 'The batch was already closed.',
	delete_jobs: 'The jobs have run, changed state or been deleted.',
	end_leases: 'The worker no longer holds the jobs, or a transaction has locked them.',
	purge_queue: JOBS_CHANGED,
	redrive:
		'The jobs have been retried or cancelled, are locked, or have unique keys that are in use.',
	run_now: `${JOBS_CHANGED} Rate limits and unique key conflicts can also keep a job waiting.`,
	signal: 'The job has already finished.',
	start_handlers: 'In-database handlers were already running.',
	undrain_worker: 'The worker was not draining.',
};

// Returns true if the role has the queue privilege that the action requires.
function isAllowed({ call, queue }) {
	return (
		!['manage', 'enqueue'].includes(requiredPrivileges[call]) ||
		hasPrivilege(queue, requiredPrivileges[call])
	);
}

// Parses a call's JSON arguments. Job IDs can be too large for a number, so they become strings.
const parseArguments = (text) =>
	JSON.parse(
		text.replace(/"(?:[^"\\]|\\.)*"|(\d+)/g, (part, digits) => (digits ? `"${digits}"` : part)),
	);

// Returns a button for an action, or null if the action is unavailable. An action's properties are:
//
// - call, values: the function to call and its arguments, as an object or JSON text. An action on
//   one job or group puts what the user saw in values.seen, for jobq._require_unchanged(). We add
//   as_of, the time of the data on the screen, so that the server can tell what has happened since
// - queue: the affected queue
// - done: the success message, or a function that builds it from the result
// - style: primary, danger or plain
// - icon, iconOnly: the button's icon, and whether to hide the label
// - prompt, about: the confirmation dialog's title and explanation. Irreversible actions need both
// - confirmLabel, cancelLabel: labels for the dialog's buttons
// - inputs: the dialog's fields, each with a label, a hint, the argument's name and any other HTML
//   attributes. Only fields that the user edited are sent, converted by their `encode`, if any
// - alternatives: other actions that can submit the dialog's fields, each with its own label. One
//   that has a prompt asks for confirmation first
// - perform: an async function that replaces the standard dialog and call. It returns true if the
//   screen needs a refresh
export function actionButton(label, action) {
	if (!isActionAvailable(action.call, action.queue)) return null;
	// Pause and Resume share a key, so the button keeps focus when it toggles. Other actions get
	// distinct keys, so a refresh can't turn a hovered or focused button into a different one.
	const variant = action.values?.head ?? action.values?.keep_steps ?? action.inputs?.[0].name;
	const key = [action.call.replace(/^resume/, 'pause'), variant].join(' ');
	const words = label + (action.style === 'danger' ? '…' : '');
	const dated = ({ values, ...rest }) => ({
		...rest,
		values: {
			as_of: serverTime,
			...(typeof values === 'string' ? parseArguments(values) : values),
		},
	});
	return h(
		'button',
		{
			type: 'button',
			class: `button ${action.style ?? ''}`,
			'data-key': key,
			onAction: { ...dated(action), label, alternatives: action.alternatives?.map(dated) },
			'aria-disabled': isAllowed(action) ? null : 'true',
			title: action.iconOnly ? escapeInvisible(label) : null,
		},
		action.icon && icon(action.icon, ''),
		h('span', { class: action.iconOnly && 'unseen' }, words),
	);
}

// Returns a button that changes the view without modifying the database.
export function viewButton(label, onAction, style = '') {
	return h('button', { type: 'button', class: `button ${style}`, onAction }, label);
}

// Returns a Copy button if the clipboard API is available, which requires HTTPS or localhost.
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

// Returns the SQL that the queue's owner can run to grant a privilege to the current role.
export function grantStatement(queue, privilege = 'read') {
	const quoted = (text) => `'${text.replaceAll("'", "''")}'`;
	return `SELECT jobq.grant_queue(${quoted(queue)}, ${quoted(session.role)}, '{${privilege}}')`;
}

// Returns a notice that the role cannot view `what` for these queues, or false if the list is
// empty. The server silently omits those rows, so the queues would otherwise look healthy.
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

// Shows a toast. A success message times out, while an error stays until the next toast.
export function showToast(outcome, failure = '') {
	byId('outcome').textContent = escapeInvisible(outcome);
	byId('failure').textContent = escapeInvisible(failure);
	clearTimeout(toastTimer);
	toastTimer = setTimeout(() => {
		byId('outcome').textContent = '';
	}, TOAST_MS);
}

byId('dismiss').onclick = () => showToast('');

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

// Shows an action's question and buttons in the dialog, leaving the fields as they are.
function showQuestion(action) {
	byId('question-title').textContent = escapeInvisible(action.prompt ?? action.label);
	byId('question-text').textContent = h('p', null, action.about).textContent;
	byId('refusal').textContent = '';
	byId('no').textContent = action.cancelLabel ?? 'Cancel';
	byId('no').onclick = () => byId('question').close();
	byId('yes').textContent = escapeInvisible(action.confirmLabel ?? action.label);
	byId('yes').className = `button ${action.style === 'danger' ? 'danger' : 'primary'}`;
	while (byId('yes').nextSibling) byId('yes').nextSibling.remove();
	byId('yes').after(
		...(action.alternatives ?? []).map((other, i) =>
			h('button', { class: 'button', value: i }, other.label + (other.prompt ? '…' : '')),
		),
	);
}

// Opens the confirmation dialog. Returns a function that checks whether the dialog is still open
// for this action.
export function openDialog(action) {
	const opened = ++dialogsOpened;
	const dialog = byId('question');
	showQuestion(action);
	byId('details').replaceChildren(...(action.details ?? []));
	byId('inputs').replaceChildren(...(action.inputs ?? []).map(dialogField));
	byId('yes').hidden = byId('yes').disabled = false;
	byId('progress').hidden = true;
	dialog.showModal();
	(dialog.querySelector('input, textarea') ?? byId('no')).focus();
	dialog.querySelector('input:focus')?.select();
	return () => dialog.open && opened === dialogsOpened;
}

// Waits for the user to respond to the dialog. Resolves to the button that submitted it, or to null
// if it was dismissed.
export function waitForConfirmation() {
	const dialog = byId('question');
	return new Promise((resolve) => {
		// The close event is asynchronous, so ignore it if the dialog has since been reopened.
		dialog.onclose = () => dialog.open || resolve(null);
		byId('answer').onSubmit = (form, submitter) => resolve(submitter);
	});
}

// Resolves to the action or alternative that the user confirms, or to null if there is none.
async function chooseAction(action) {
	const button = await waitForConfirmation();
	const other = button?.value && action.alternatives[button.value];
	if (!other?.prompt) return other || (button && action);
	showQuestion({ ...other, cancelLabel: 'Back' });
	byId('no').onclick = () => byId('answer').onSubmit(null, byId('no'));
	byId('no').focus();
	const answer = await waitForConfirmation();
	if (!answer) return null;
	showQuestion(action);
	return answer === byId('yes') ? other : chooseAction(action);
}

const editedFields = () =>
	Object.fromEntries(
		[...byId('inputs').querySelectorAll('input, textarea')]
			.filter((field) => field.value !== field.defaultValue)
			.map((field) => [field.name, field.encode?.(field.value) ?? field.value]),
	);

// Sends a confirmed action to the server, with any edited fields, and reports the result.
async function runAction(action, edited) {
	const isEdit = action.inputs?.some((field) => 'value' in field);
	if (isEdit && Object.keys(edited).length === 0) return;
	reportResult(action, await sendChange(action.call, { ...action.values, ...edited }));
}

// Shows a call's result in a toast, with an error if it had no effect or skipped any jobs.
function reportResult({ label, call, values, done }, result) {
	const why = NO_EFFECT_REASONS[call];
	const effect = result?.jobs ?? result;
	if (why && [0, false, 'not_found'].includes(effect)) {
		showToast('', `${label}: Nothing was changed. ${why}`);
		return;
	}
	const skipped = values.job_ids?.length - effect;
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

// Runs an action once the user has confirmed it. If a dialog with fields cannot be saved, it stays
// open, so that the user can correct the input, try again or copy it.
async function confirmAndRun(action) {
	const isOpen = openDialog(action);
	for (let chosen; (chosen = await chooseAction(action));) {
		byId('refusal').textContent = '';
		try {
			await runAction(chosen, action.inputs && editedFields());
		} catch (error) {
			if (action.inputs && isOpen()) {
				const advice = error.code === '55000' ? ` ${REOPEN_DIALOG}` : '';
				byId('refusal').textContent = escapeInvisible(
					describeError(error, chosen) + advice,
				);
				continue;
			}
			showToast('', describeError(error, chosen));
		}
		break;
	}
	if (isOpen()) byId('question').close();
}

// Handles a click on an action button, then calls refresh() to reload the screen.
export async function handleAction(action, click, refresh) {
	showToast('');
	ignoreRepeats(click);
	if (!isAllowed(action)) {
		const privilege = requiredPrivileges[action.call];
		showToast(
			'',
			`You need the ${privilege} privilege on ${action.queue}. ` +
				`The queue owner can grant it: ${grantStatement(action.queue, privilege)}`,
		);
	} else if (action.perform) {
		if (await action.perform()) refresh();
	} else {
		const report = (error) => showToast('', describeError(error, action));
		const started = withConsequences(action)
			.then((explained) => (explained.prompt ? explained : runAction(action).then(refresh)))
			.catch((error) => {
				report(error);
				return refresh();
			});
		ignoreRepeats(click, started);
		const toConfirm = await started;
		if (toConfirm) {
			await confirmAndRun(toConfirm);
			refresh();
		}
	}
}
