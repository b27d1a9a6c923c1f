// Requests to jobq-web or a mount. All URLs are relative, so the dashboard works behind any prefix.

import { browserZone } from './format.js';
import { masked } from './secrets.js';

// True if an application serves the page. It then handles signing in and out.
export const mounted = 'mounted' in document.documentElement.dataset;

// What the server knows about who has signed in: role, database and so on. Null before that.
// In a mount, who.user has the name and access of the application's user.
export let who = null;

// The functions that exist here, and the privilege that each one needs. --read-only leaves out
// those that change something, and a standby has none of them.
export let needs = {};

let queues = new Map(); // the rows of the last refresh, by name
let token = 'none';
let spent = 0; // milliseconds that the database has worked for this browser tab

const kept = new Map(); // the answers of callSeldom()

// An error with the server's own words. The status is 0 if there was no answer.
export class Refusal extends Error {
	constructor(status, error) {
		super(error.message);
		this.status = status;
		this.code = error.code;
		this.detail = error.detail;
		this.hint = error.hint;
	}
}

// Returns true if the application no longer accepts the user. Its own middleware can respond before
// the mount does, with an error or a redirect to its login page.
async function isSignedOut(response, answer) {
	if (!response) {
		// The CSP blocks a redirect to another origin, which looks like a network failure.
		const probe = await fetch('icon.svg', { redirect: 'manual' }).catch(() => null);
		return probe?.type === 'opaqueredirect';
	}
	if (/^\d[\dA-Z]{4}$/.test(answer?.code)) return answer.code === '28000';
	return [401, 403].includes(response.status) || (!answer && response.ok && response.redirected);
}

async function post(name, body, headers = {}) {
	const response = await fetch('api/' + name, {
		method: 'POST',
		body,
		headers: { 'Jobq-Token': token, ...(who?.zone && { 'Time-Zone': who.zone }), ...headers },
		// With the page's no-referrer policy, some browsers would send "Origin: null".
		referrerPolicy: 'same-origin',
	}).catch(() => null);
	const answer = await response?.json().catch(() => null);
	if (mounted && (await isSignedOut(response, answer))) {
		throw new Refusal(401, {
			message: 'Your login has expired, or the application denied access.',
			hint: 'Sign in to the application, then reload this page.',
		});
	}
	if (!answer || (!response.ok && !answer.message)) {
		const server = mounted ? 'The application' : 'jobq-web';
		throw new Refusal(0, { message: `${server} is not responding.` });
	}
	const took = Number(/dur=([\d.]+)/.exec(response.headers.get('Server-Timing'))?.[1] ?? 0);
	spent += took;
	if (!response.ok) throw new Refusal(response.status, answer);
	return { ...answer, took };
}

// Returns these milliseconds, and counts from zero again.
export function takeSpent() {
	const all = spent;
	spent = 0;
	return all;
}

function enter(answer) {
	({ token = 'none', needs } = answer);
	who = { ...answer.who.rows[0], user: answer.user };
	kept.clear();
	if (who.standby) needs = {};
}

const zone = () => ({ 'Time-Zone': browserZone });

// The role and the password are lines of the body.
export async function signIn(role, password) {
	enter(await post('sign-in', role + '\n' + password, zone()));
}

// Uses the link that jobq-web has printed on its terminal.
export async function signInByLink(secret) {
	enter(await post('sign-in-by-link', secret, zone()));
}

// Resumes the session of the cookie after a reload. A mount has no session to keep the time zone,
// so it reports whether PostgreSQL knows the zone, and later requests repeat it.
export async function resume() {
	enter(await post('me', JSON.stringify({ zone: browserZone })));
}

export async function signOut() {
	await post('sign-out', 'null');
	who = null;
}

// Celery's control and event queues carry far more messages than there are tasks. These lists leave
// them out, unless the user has switched them on or the call names the queue.
const CELERY_INTERNAL = /^celery\.bindings$|^celeryev\.|\.pidbox$/;
const FILTERED = ['queues', 'flow', 'job_stats', 'problems', 'workers'];

export let showsInternalQueues = false;

export const internalQueues = () => [...queues.keys()].filter(queue => CELERY_INTERNAL.test(queue));

export function toggleInternalQueues() {
	showsInternalQueues = !showsInternalQueues;
	kept.clear();
}

// Calls a function that reads. Each screen gets its rows from here, with their secrets hidden.
export async function call(name, values = {}) {
	const answer = await post(name, JSON.stringify(values));
	let { rows } = answer;
	if (name === 'queues') queues = new Map(rows.map(q => [q.queue, q]));
	if (!showsInternalQueues && FILTERED.includes(name)) {
		rows = rows.filter(({ queue }) => queue === values.queue || !CELERY_INTERNAL.test(queue));
	}
	return { ...answer, rows: rows.map(masked) };
}

// Calls a function that changes something, and returns its result. When a connection breaks,
// browsers send a request again. The key tells the server that it is the same one.
export async function change(name, values) {
	kept.clear();
	try {
		const key = `${Date.now()} ${Math.random()}`;
		return (
			await post(name, typeof values === 'string' ? values : JSON.stringify(values), {
				'Idempotency-Key': key,
			})
		).result;
	} catch (error) {
		if (error.status === 0) error.message += ' The change may or may not have been applied.';
		throw error;
	}
}

// The same as call(), but no rows if the role may not call this. The screen then leaves out what
// they show.
export async function callIfAllowed(name, values) {
	try {
		return await call(name, values);
	} catch (error) {
		if (error.status === 403) return { rows: [] };
		throw error;
	}
}

// The same as callIfAllowed(), for statistics that change slowly. An answer is used again for 2,000
// times as long as it took, so it costs the database 0.05 % of a core. Its "age" is in seconds.
export async function callSeldom(name, values = {}) {
	const key = JSON.stringify([name, values]);
	for (const [other, { until }] of kept) {
		if (until <= Date.now()) kept.delete(other);
	}
	if (kept.has(key)) {
		const { answer, since } = kept.get(key);
		return { ...answer, age: (Date.now() - since) / 1000 };
	}
	const answer = await callIfAllowed(name, values);
	const took = answer.took ?? 0;
	spent -= took;
	const since = Date.now();
	kept.set(key, { answer, since, until: since + Math.min(Math.max(2000 * took, 5000), 120000) });
	return { ...answer, age: 0 };
}

// Returns true if the role had this privilege on the queue at the last refresh.
export function hasPrivilege(queue, privilege) {
	return queues.get(queue)?.privileges.includes(privilege) ?? false;
}

export const isPaused = queue => queues.get(queue)?.paused;

// Returns true if the role sees the queue, but lacks this right: it "reads" the jobs, or it
// "watches" the workers and problems.
export const lacks = (queue, right) => queues.get(queue)?.[right] === false;

// Returns true if a function gets a button. A role that can only look at the queue gets none,
// unless it has a GRANT on the function. Without a known queue, all queues count.
export function offers(name, queue) {
	const changes = q => q.privileges.some(privilege => privilege !== 'read');
	const among = queues.has(queue) ? [queues.get(queue)] : [...queues.values()];
	return name in needs && (among.some(changes) || who.granted.includes(name));
}
