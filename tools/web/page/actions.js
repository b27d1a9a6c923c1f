// Buttons that change something. Each one calls one function of jobq. Its outcome stays beside it
// until the next click, also while the screen around it is drawn again.

import { change, mayManage, needs, who } from './api.js';
import { h, number, plain } from './dom.js';

const byId = id => document.getElementById(id);
const errors = new Map();
const READ = 15000; // milliseconds for which the outcome of a click is shown

// Returns true if the role has the privilege that the function needs on the queue.
function allowed(action) {
	return needs[action.call] !== 'manage' || mayManage(action.queue);
}

// Makes a button. Where the function does not exist, there is none. An action has:
//	call, values	the function and its arguments: an object, JSON text, or a function that makes one
//	queue		the queue that it changes
//	done		what is shown after it: a text, or a function of the result
//	ask, keep	a question that is asked first, and the words of the button that says no
//	inputs		values that are asked for: the label, the name of the argument, and the value and type
//			of each field. The function gets those that the user has changed
//	total		the highest number of jobs, if the function has an argument max_jobs
//	then		the call and the values of a second function, which is called after the first
export function button(label, action) {
	if (!needs[action.call])
		return null;
	const values = typeof action.values === 'object' ? JSON.stringify(action.values) : action.values;
	const key = [action.call, action.then?.call, action.inputs?.length, action.queue, values].join(' ');
	const error = errors.get(key);
	// A button that pauses or resumes is the same one, so it keeps the focus. Others are not: what is
	// under the pointer or has the focus does not become another button.
	const place = [action.call.replace('resume', 'pause'), action.values?.head, action.inputs?.length, action.then?.call].join(' ');
	return h('span', { class: 'action', 'data-key': place },
		h('button', {
			type: 'button', 'aria-disabled': allowed(action) ? null : 'true', act: { ...action, label, key },
		}, label),
		error && h('span', { class: 'error', role: 'alert' }, error));
}

// The statement with which the owner of a queue grants the privilege manage to the role.
export function grantOn(queue) {
	const quoted = text => `'${text.replaceAll("'", "''")}'`;
	return `SELECT jobq.grant_queue(${quoted(queue)}, ${quoted(who.role)}, '{manage}')`;
}

// Shows the question. Returns a promise of the values that were changed, or of null if the answer is no.
function asked(action) {
	const dialog = byId('question');
	const inputs = (action.inputs ?? []).map(({ label, ...attributes }) =>
		h('label', null, `${label} `, h('input', { type: 'text', spellcheck: 'false', ...attributes })));
	byId('question-text').textContent = plain(action.ask);
	byId('inputs').replaceChildren(...inputs);
	byId('yes').textContent = plain(action.inputs ? action.save ?? 'Save' : action.label);
	byId('no').textContent = plain(action.keep ?? 'Leave it');
	byId('yes').hidden = false;
	byId('progress').hidden = true;
	dialog.returnValue = '';
	dialog.showModal();
	(dialog.querySelector('input') ?? byId('no')).focus();
	dialog.querySelector('input')?.select();
	return new Promise(resolve => {
		byId('no').onclick = () => dialog.close();
		dialog.onclose = () => resolve(dialog.returnValue !== 'yes' ? null : Object.fromEntries(
			[...dialog.querySelectorAll('input')].filter(i => i.value !== i.defaultValue).map(i => [i.name, i.value])));
	});
}

// Calls the function until it finds no more jobs, a thousand at a time.
async function repeat(action, values) {
	let done = 0, stop = false;
	byId('inputs').replaceChildren();
	byId('yes').hidden = true;
	byId('no').textContent = 'Stop here';
	byId('no').onclick = byId('question').onclose = () => { stop = true; };
	byId('progress').hidden = false;
	byId('progress').max = action.total;
	byId('question').showModal();
	while (!stop && done < action.total) {
		byId('question-text').textContent = plain(`${action.label}: ${number(done)} jobs so far`);
		const max_jobs = Math.min(1000, action.total - done);
		const n = Number(await change(action.call, { ...values, max_jobs }));
		done += n;
		byId('progress').value = done;
		if (n === 0)
			break;
	}
	return done;
}

// Calls the function of an action and returns its result.
async function run(action, changed) {
	let values = typeof action.values === 'function' ? action.values() : action.values;
	if (action.inputs)
		values = { ...values, ...changed };
	if (action.total > 1000)
		return repeat(action, values);
	if (action.total)
		values = { ...values, max_jobs: action.total };
	const result = await change(action.call, values);
	return action.then ? change(action.then.call, action.then.values) : result;
}

// Does what a button is for. "refresh" asks the server again and draws the screen. If a connection
// is lost, the user has to sign in before that, so the message appears at the bottom of the window.
export async function press(action, refresh) {
	errors.clear();
	byId('outcome').textContent = '';
	if (!allowed(action)) {
		errors.set(action.key, `You need the privilege manage on ${action.queue}. Its owner can grant it: ${grantOn(action.queue)}`);
		refresh();
		return;
	}
	try {
		const changed = action.ask ? await asked(action) : {};
		const edits = action.inputs?.some(input => 'value' in input);
		if (!changed || edits && Object.keys(changed).length === 0)
			return;
		const result = await run(action, changed);
		const text = plain(typeof action.done === 'function' ? action.done(result) : action.done);
		byId('outcome').textContent = text;
		setTimeout(() => {
			if (byId('outcome').textContent === text)
				byId('outcome').textContent = '';
		}, READ);
	} catch (error) {
		const grant = error.status === 403 && needs[action.call] === 'grant'
			&& `The owner of jobq can grant it: GRANT EXECUTE ON FUNCTION jobq.${action.call} TO "${who.role}"`;
		const text = [error.message, error.detail, error.hint, grant].filter(Boolean).join(' ');
		if (error.status === 0 || error.code.startsWith('08'))
			byId('outcome').textContent = plain(`${action.label}: ${text}`);
		else
			errors.set(action.key, text);
	} finally {
		byId('question').close();
	}
	refresh();
}
