// The API client, for both jobq-web and mounted dashboards. All URLs are relative, so the dashboard
// works under any path prefix.

import { browserZone } from './format.js';
import { masked } from './secrets.js';
import { unwrappedJob } from './wrapped.js';

// True if the dashboard is mounted in an application, which is then responsible for authentication.
export const mounted = 'mounted' in document.documentElement.dataset;

// The current session (role, database and so on), or null before sign-in. When mounted,
// session.user holds the application user's name and access level.
export let session = null;

// Maps each available API call to the privilege it requires. Write calls are absent with
// --read-only or on a standby.
export let requiredPrivileges = {};

let queues = new Map(); // queue rows from the latest refresh, by name
let token = 'none';
let databaseTimeMs = 0; // query time used by this tab since resetDatabaseTime()

const responseCache = new Map(); // used by fetchCached()

// An error returned by the server. The status is 0 if the server did not respond.
export class ApiError extends Error {
	constructor(status, error) {
		super(error.message);
		this.status = status;
		this.code = error.code;
		this.detail = error.detail;
		this.hint = error.hint;
	}
}

// Returns true if the user is no longer signed in to the host application. The application's
// middleware may intercept our request, and respond with an error or a redirect to its login page.
async function isSignedOut(response, reply) {
	if (!response) {
		// The CSP blocks a redirect to another origin, which looks like a network failure.
		const probe = await fetch('icon.svg', { redirect: 'manual' }).catch(() => null);
		return probe?.type === 'opaqueredirect';
	}
	if (/^\d[\dA-Z]{4}$/.test(reply?.code)) return reply.code === '28000';
	return [401, 403].includes(response.status) || (!reply && response.ok && response.redirected);
}

async function post(name, body, headers = {}) {
	const response = await fetch('api/' + name, {
		method: 'POST',
		body,
		headers: {
			'Jobq-Token': token,
			...(session?.zone && { 'Time-Zone': session.zone }),
			...headers,
		},
		// With the page's no-referrer policy, some browsers would send "Origin: null".
		referrerPolicy: 'same-origin',
	}).catch(() => null);
	const reply = await response?.json().catch(() => null);
	if (mounted && (await isSignedOut(response, reply))) {
		throw new ApiError(401, {
			message: 'Your login has expired, or the application denied access.',
			hint: 'Sign in to the application, then reload this page.',
		});
	}
	if (!reply || (!response.ok && !reply.message)) {
		const server = mounted ? 'The application' : 'jobq-web';
		throw new ApiError(0, { message: `${server} is not responding.` });
	}
	const durationMs = Number(/dur=([\d.]+)/.exec(response.headers.get('Server-Timing'))?.[1] ?? 0);
	databaseTimeMs += durationMs;
	if (!response.ok) throw new ApiError(response.status, reply);
	return { ...reply, took: durationMs };
}

// Resets the accumulated query time and returns its previous value, in milliseconds.
export function resetDatabaseTime() {
	const all = databaseTimeMs;
	databaseTimeMs = 0;
	return all;
}

function storeSession(reply) {
	({ token = 'none', needs: requiredPrivileges } = reply);
	session = { ...reply.who.rows[0], user: reply.user };
	responseCache.clear();
	if (session.standby) requiredPrivileges = {};
}

const timeZoneHeader = () => ({ 'Time-Zone': browserZone });

// Signs in with a password. The server expects the role and password on separate lines.
export async function signIn(role, password) {
	storeSession(await post('sign-in', role + '\n' + password, timeZoneHeader()));
}

// Signs in with the one-time link that jobq-web printed at startup.
export async function signInByLink(secret) {
	storeSession(await post('sign-in-by-link', secret, timeZoneHeader()));
}

// Restores the session from its cookie after a page load. Mounted dashboards have no session to
// store the time zone in, so the server only validates it here and we resend it with every request.
export async function resumeSession() {
	storeSession(await post('me', JSON.stringify({ zone: browserZone })));
}

export async function signOut() {
	await resumeSession(); // another tab may have replaced the session
	await post('sign-out', 'null');
	session = null;
}

// Celery's control and event queues carry far more messages than there are tasks. Hide them from
// these endpoints' results, unless the user has chosen to show them or requests one by name.
const CELERY_INTERNAL = /^celery\.bindings$|^celeryev\.|\.pidbox$/;
const FILTERED_ENDPOINTS = ['queues', 'flow', 'job_stats', 'problems', 'workers'];

export let showsInternalQueues = false;

export const internalQueues = () =>
	[...queues.keys()].filter((queue) => CELERY_INTERNAL.test(queue));

export function toggleInternalQueues() {
	showsInternalQueues = !showsInternalQueues;
	responseCache.clear();
}

// Runs a read statement. All screens load their data through here, so secrets are always masked.
export async function fetchRows(name, values = {}) {
	const reply = await post(name, JSON.stringify(values)).catch((error) => {
		// A role loses access to the schema along with its last queue.
		if (name === 'queues' && error.status === 403) queues = new Map();
		throw error;
	});
	let { rows } = reply;
	if (name === 'queues') queues = new Map(rows.map((q) => [q.queue, q]));
	if (name === 'job') rows = rows.map(unwrappedJob);
	if (!showsInternalQueues && FILTERED_ENDPOINTS.includes(name)) {
		rows = rows.filter(({ queue }) => queue === values.queue || !CELERY_INTERNAL.test(queue));
	}
	return { ...reply, rows: rows.map(masked) };
}

// Runs a write statement and returns its result. Browsers may resend a request when the connection
// drops, so we attach an idempotency key that lets the server detect the duplicate.
export async function sendChange(name, values) {
	responseCache.clear();
	try {
		const key = `${Date.now()} ${Math.random()}`;
		return (await post(name, JSON.stringify(values), { 'Idempotency-Key': key })).result;
	} catch (error) {
		if (error.status === 0) error.message += ' The change may or may not have been applied.';
		throw error;
	}
}

// Like fetchRows(), but returns no rows if permission is denied, so that the rest of the screen
// still renders.
export async function fetchIfAllowed(name, values) {
	try {
		return await fetchRows(name, values);
	} catch (error) {
		if (error.status === 403) return { rows: [] };
		throw error;
	}
}

// Like fetchIfAllowed(), but cached, for slowly changing statistics. The TTL is 2,000 times the
// query time (0.05% of a database core), clamped to between 5 seconds and 2 minutes. The result's
// `age` is in seconds.
export async function fetchCached(name, values = {}) {
	const key = JSON.stringify([name, values]);
	for (const [other, { until }] of responseCache) {
		if (until <= Date.now()) responseCache.delete(other);
	}
	if (responseCache.has(key)) {
		const { answer: reply, since } = responseCache.get(key);
		return { ...reply, age: (Date.now() - since) / 1000 };
	}
	const reply = await fetchIfAllowed(name, values);
	const durationMs = reply.took ?? 0;
	databaseTimeMs -= durationMs;
	const since = Date.now();
	responseCache.set(key, {
		answer: reply,
		since,
		until: since + Math.min(Math.max(2000 * durationMs, 5000), 120000),
	});
	return { ...reply, age: 0 };
}

// Returns true if the role had this privilege on the queue at the last refresh.
export function hasPrivilege(queue, privilege) {
	return queues.get(queue)?.privileges.includes(privilege) ?? false;
}

export const isQueueVisible = (queue) => queues.has(queue);

export const runsCommands = (queue) => queues.get(queue)?.runs_commands ?? false;

export const isPaused = (queue) => queues.get(queue)?.paused;

// Returns true if the queue is visible to the role, but the role lacks the given right: "reads"
// (view jobs) or "watches" (view workers and problems).
export const lacksAccess = (queue, right) => queues.get(queue)?.[right] === false;

// Returns true if an action's button should be shown. Read-only roles get no buttons, unless they
// have a GRANT on the function. If the queue is unknown, write access to any queue is enough.
export function isActionAvailable(name, queue) {
	const canModify = (q) => q.privileges.some((privilege) => privilege !== 'read');
	const relevantQueues = queues.has(queue) ? [queues.get(queue)] : [...queues.values()];
	return (
		name in requiredPrivileges &&
		(relevantQueues.some(canModify) || session.granted.includes(name))
	);
}
