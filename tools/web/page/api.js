// Requests to jobq-web or a mount. All URLs are relative, so the dashboard works behind any prefix.

import { browserZone } from './format.js';
import { masked } from './secrets.js';

// True if an application serves the page. It then handles signing in and out.
export const mounted = 'mounted' in document.documentElement.dataset;

// What the server knows about who has signed in: role, database and so on. Null before that.
// In a mount, who.user has the name and access of the application's user.
export let session = null;

// The functions that exist here, and the privilege that each one needs. --read-only leaves out
// those that change something, and a standby has none of them.
export let requiredPrivileges = {};

let queues = new Map(); // the rows of the last refresh, by name
let token = 'none';
let databaseTimeMs = 0; // milliseconds that the database has worked for this browser tab

const responseCache = new Map(); // the answers of fetchCached()

// An error with the server's own words. The status is 0 if there was no answer.
export class ApiError extends Error {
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

// Returns these milliseconds, and counts from zero again.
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

// The role and the password are lines of the body.
export async function signIn(role, password) {
	storeSession(await post('sign-in', role + '\n' + password, timeZoneHeader()));
}

// Uses the link that jobq-web has printed on its terminal.
export async function signInByLink(secret) {
	storeSession(await post('sign-in-by-link', secret, timeZoneHeader()));
}

// Resumes the session of the cookie after a reload. A mount has no session to keep the time zone,
// so it reports whether PostgreSQL knows the zone, and later requests repeat it.
export async function resumeSession() {
	storeSession(await post('me', JSON.stringify({ zone: browserZone })));
}

export async function signOut() {
	await post('sign-out', 'null');
	session = null;
}

// Celery's control and event queues carry far more messages than there are tasks. These lists leave
// them out, unless the user has switched them on or the call names the queue.
const CELERY_INTERNAL = /^celery\.bindings$|^celeryev\.|\.pidbox$/;
const FILTERED_ENDPOINTS = ['queues', 'flow', 'job_stats', 'problems', 'workers'];

export let showsInternalQueues = false;

export const internalQueues = () =>
	[...queues.keys()].filter((queue) => CELERY_INTERNAL.test(queue));

export function toggleInternalQueues() {
	showsInternalQueues = !showsInternalQueues;
	responseCache.clear();
}

// Calls a function that reads. Each screen gets its rows from here, with their secrets hidden.
export async function fetchRows(name, values = {}) {
	const reply = await post(name, JSON.stringify(values));
	let { rows } = reply;
	if (name === 'queues') queues = new Map(rows.map((q) => [q.queue, q]));
	if (!showsInternalQueues && FILTERED_ENDPOINTS.includes(name)) {
		rows = rows.filter(({ queue }) => queue === values.queue || !CELERY_INTERNAL.test(queue));
	}
	return { ...reply, rows: rows.map(masked) };
}

// Calls a function that changes something, and returns its result. When a connection breaks,
// browsers send a request again. The key tells the server that it is the same one.
export async function sendChange(name, values) {
	responseCache.clear();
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

// The same as fetchRows(), but no rows if the role may not call this. The screen then leaves out what
// they show.
export async function fetchIfAllowed(name, values) {
	try {
		return await fetchRows(name, values);
	} catch (error) {
		if (error.status === 403) return { rows: [] };
		throw error;
	}
}

// The same as fetchIfAllowed(), for statistics that change slowly. An answer is used again for 2,000
// times as long as it took, so it costs the database 0.05 % of a core. Its "age" is in seconds.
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

export const isPaused = (queue) => queues.get(queue)?.paused;

// Returns true if the role sees the queue, but lacks this right: it "reads" the jobs, or it
// "watches" the workers and problems.
export const lacksAccess = (queue, right) => queues.get(queue)?.[right] === false;

// Returns true if a function gets a button. A role that can only look at the queue gets none,
// unless it has a GRANT on the function. Without a known queue, all queues count.
export function isActionAvailable(name, queue) {
	const canModify = (q) => q.privileges.some((privilege) => privilege !== 'read');
	const relevantQueues = queues.has(queue) ? [queues.get(queue)] : [...queues.values()];
	return (
		name in requiredPrivileges &&
		(relevantQueues.some(canModify) || session.granted.includes(name))
	);
}
