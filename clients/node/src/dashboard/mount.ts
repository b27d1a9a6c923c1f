// Handles a dashboard request, independently of the web framework. The files and statements come
// from the extension, and tools/web/README.md describes the protocol.

import { createHash } from 'crypto';
import type { DatabaseError } from 'pg';
import { WorkerLog, type Logger } from '../client/logger';
import { checkOptions } from '../db/check-options';
import { throwInvalid } from '../db/values';
import { errorText } from '../job/error-text';
import { DashboardPool, withTimeout, type Query } from './pool';

const PROTOCOL_VERSION = 1;
const MAX_BODY_BYTES = 1024 * 1024;
const BODY_TIMEOUT_MS = 30_000;
const MAX_IDEMPOTENCY_KEYS = 1000;
// A Refresh header wouldn't do, because browsers don't reload a URL that has a fragment.
const RELOAD_SCRIPT = 'setTimeout(() => location.reload(), 5000)';
const ROUTE_LOOKUP_SQL =
	"SELECT route, pg_catalog.encode(content, 'base64') FROM jobq._dashboard() WHERE path = $1";
const SET_USER_SQL = "SELECT pg_catalog.set_config('jobq_web.user', $1, true)";

// Headers for errors and redirects, which must work even when the database is unavailable.
const SECURITY_HEADERS = {
	'Content-Security-Policy': "default-src 'none'; frame-ancestors 'none'",
	'X-Content-Type-Options': 'nosniff',
	'Cache-Control': 'no-store',
};

// Maps the SQLSTATE of a failed route lookup to a hint for the user.
const SETUP_HINTS: Record<string, string> = {
	'3F000': 'Run CREATE EXTENSION jobq in this database.',
	'42883': 'Install or update the jobq extension in this database.',
	'42501': "Give the application's role access to a queue with jobq.grant_queue().",
};

/** A person who may use the dashboard. */
export interface DashboardUser {
	/** Shown on the page and logged with each change. Must not be empty. */
	name: string;
	/**
	 * `'read'` allows only viewing. `'write'` also allows changes, such as retrying or deleting
	 * jobs.
	 */
	access: 'read' | 'write';
}

/** Options for {@link dashboard} and {@link dashboardFetch}. */
export interface DashboardOptions<Req> {
	/**
	 * Identifies the user, and is called for every request. Returning anything other than a valid
	 * user, or throwing an error whose `status` or `statusCode` is 401, 403 or a redirect, denies
	 * the request with status 403. Other errors are reported as an outage, with status 503.
	 */
	authorize: (
		request: Req,
	) =>
		| DashboardUser
		| false
		| null
		| undefined
		| Promise<DashboardUser | false | null | undefined>;
	/**
	 * Hides payloads, headers, results, progress, logs and error messages, and disables searching
	 * them. Off by default.
	 */
	hidePayloads?: boolean;
	/**
	 * Receives errors, and an `info` message for each change with the fields `user`, `function` and
	 * `status`. By default, they go to stderr.
	 */
	logger?: Logger;
}

interface HttpRequest {
	method: string;
	path: string; // relative to the mount, without a leading slash
	// Where to redirect the browser if the page's relative links would break at the requested URL.
	redirect?: string;
	header: (name: string) => string | undefined;
	body(): AsyncIterable<Uint8Array> | Iterable<Uint8Array>;
}

interface HttpResponse {
	status: number;
	headers: Record<string, string>;
	body?: string;
}

interface Route {
	protocol: number;
	access: DashboardUser['access'];
	headers: Record<string, string>;
	settings: string;
	audit: string;
	maxResponse: number;
	statuses?: Record<string, number>;
	needs?: Record<string, unknown>;
}

// The state of an authorized request.
interface DashboardCall {
	request: HttpRequest;
	user: DashboardUser;
	body: string;
	route?: Route;
	auditArguments?: string; // set just before a write is executed
}

export class HttpError extends Error {
	constructor(
		readonly status: number,
		readonly code: string,
		message: string,
		readonly hint?: string,
		readonly detail?: string,
	) {
		super(message);
	}
}

const sanitizeLogLine = (text: string) => text.replace(/[\p{C}\p{Zl}\p{Zp}]/gu, ' ');

const requestError = (status: number, message: string, hint?: string) =>
	new HttpError(status, '08P01', message, hint);
const deniedError = () =>
	new HttpError(
		403,
		'28000',
		'Access denied.',
		'Either your account has no access to this dashboard, or you are signed out.',
	);
const authorizeFailedError = () =>
	new HttpError(
		503,
		'08006',
		'Could not check your access.',
		"The database is busy or unreachable, or the application's authorize function has " +
			'failed. If you are signed out, sign in first.',
	);
const notFoundError = () =>
	new HttpError(404, '42704', 'The dashboard has no such page or function.');
const outcomeUnknownError = () =>
	new HttpError(
		503,
		'08007',
		'The connection was lost. The change may or may not have been applied.',
		'Check whether it took effect before you try again.',
	);

// Rejects cross-origin requests. The origin check trusts only headers that scripts cannot set,
// because a permissive CORS policy would let another site forge any others, including
// X-Forwarded-Host.
function checkOrigin({ header }: HttpRequest): void {
	const [site, origin, host] = ['sec-fetch-site', 'origin', 'host'].map(header);
	const sameHost =
		origin === undefined || origin === `http://${host}` || origin === `https://${host}`;
	if (site ? site !== 'same-origin' : !sameHost) {
		throw requestError(
			403,
			'Cross-origin requests are not allowed.',
			'Behind a proxy, use HTTPS or forward the Host header.',
		);
	}
	if (!header('jobq-token')) throw requestError(403, 'The request has no Jobq-Token header.');
}

async function readBody(request: HttpRequest): Promise<string> {
	const tooLarge = requestError(413, 'The request is larger than 1 MB.');
	if (Number(request.header('content-length')) > MAX_BODY_BYTES) throw tooLarge;
	const decoder = new TextDecoder('utf-8', { fatal: true });
	let text = '';
	let size = 0;
	for await (const chunk of request.body()) {
		size += chunk.length;
		if (size > MAX_BODY_BYTES) throw tooLarge;
		text += decoder.decode(chunk, { stream: true });
	}
	return text + decoder.decode();
}

// Returns a page that reports an outage, and reloads itself until the outage is over.
function reloadingPage(text: string): HttpResponse {
	const digest = createHash('sha256').update(RELOAD_SCRIPT).digest('base64');
	const headers = { ...SECURITY_HEADERS, 'Content-Type': 'text/html; charset=utf-8' };
	headers['Content-Security-Policy'] += `; script-src 'sha256-${digest}'`;
	const body =
		'<!doctype html><meta name="viewport" content="width=device-width">' +
		'<meta name="color-scheme" content="light dark"><title>jobq</title>' +
		`<p>${text.replaceAll('&', '&amp;').replaceAll('<', '&lt;')}` +
		`<p>This page reloads every 5 seconds.<script>${RELOAD_SCRIPT}</script>`;
	return { status: 503, headers, body };
}

function errorResponse({ method }: HttpRequest, error: HttpError): HttpResponse {
	const { status, code, message, detail, hint } = error;
	const [type, body] =
		method === 'POST'
			? ['application/json', JSON.stringify({ code, message, detail, hint })]
			: ['text/plain; charset=utf-8', `${message}\n${hint ?? ''}`];
	if (method !== 'POST' && status === 503) return reloadingPage(body);
	return { status, headers: { ...SECURITY_HEADERS, 'Content-Type': type }, body };
}

/** @internal */
export class DashboardMount<Req> {
	#pool: DashboardPool;
	#options: DashboardOptions<Req>;
	#log: WorkerLog;
	#idempotencyKeys = new Set<string>(); // keys of the most recent writes

	constructor(pool: unknown, options: DashboardOptions<Req>) {
		this.#pool = new DashboardPool(pool);
		if (typeof options?.authorize !== 'function')
			throwInvalid(options?.authorize, 'authorize', 'a function');
		checkOptions(options, ['authorize', 'hidePayloads', 'logger']);
		const { hidePayloads = false } = options;
		if (typeof hidePayloads !== 'boolean')
			throwInvalid(hidePayloads, 'hidePayloads', 'a boolean');
		this.#options = options;
		this.#log = new WorkerLog(options.logger);
	}

	// Handles a request, and turns any error into a response. The original argument is the
	// framework's own request object, which is passed to authorize().
	async serve(original: Req, request: HttpRequest): Promise<HttpResponse> {
		const { method, path, redirect } = request;
		let call: DashboardCall;
		try {
			call = { request, user: await this.#authorize(original), body: '' };
			if (!(path.startsWith('api/') ? ['POST'] : ['GET', 'HEAD']).includes(method)) {
				throw requestError(405, 'This method is not allowed here.');
			}
			if (redirect)
				return { status: 302, headers: { ...SECURITY_HEADERS, Location: redirect } };
			if (!/^(api\/)?[\w.-]{0,100}$/.test(path)) throw notFoundError();
			if (method === 'POST') {
				checkOrigin(request);
				call.body = await withTimeout(
					readBody(request),
					BODY_TIMEOUT_MS,
					requestError(408, 'Timed out reading the request body.'),
				);
			}
		} catch (error) {
			return errorResponse(
				request,
				error instanceof HttpError
					? error
					: requestError(400, 'The request body is incomplete or not UTF-8 text.'),
			);
		}
		const response = await this.#pool
			.transaction((query) => this.#run(call, query))
			.catch((error: DatabaseError) =>
				errorResponse(request, this.#toHttpError(call, error)),
			);
		if (call.route?.access === 'write') this.#logChange(call, response.status);
		return response;
	}

	async #authorize(request: Req): Promise<DashboardUser> {
		try {
			const user = await this.#options.authorize(request);
			if (user) {
				const { name, access } = user;
				if (typeof name === 'string' && name && ['read', 'write'].includes(access)) {
					return { name, access };
				}
				this.#log.write('warn', "authorize must return { name, access: 'read' | 'write' }");
			}
		} catch (err) {
			const { status, statusCode } = (err ?? {}) as Record<string, unknown>;
			if ([status, statusCode].some((code) => /^(30[1-8]|40[13])$/.test(String(code))))
				throw deniedError();
			// The error may contain text from the request, so sanitize it to prevent log injection.
			const reason = sanitizeLogLine(errorText(err));
			this.#log.write('warn', `dashboard cannot check access: authorize failed: ${reason}`);
			throw authorizeFailedError();
		}
		throw deniedError();
	}

	async #run(call: DashboardCall, query: Query): Promise<HttpResponse> {
		const { request, user } = call;
		const [description, base64] = await query(ROUTE_LOOKUP_SQL, request.path || 'index.html');
		if (!description) throw notFoundError();
		const route = JSON.parse(description) as Route;
		if (route.protocol !== PROTOCOL_VERSION) {
			throw requestError(
				503,
				`The extension uses dashboard protocol ${route.protocol}, not ${PROTOCOL_VERSION}.`,
				"Install the jobq library that matches the extension's version.",
			);
		}
		call.route = route;
		const { headers } = route;
		const content = Buffer.from(base64, 'base64').toString();
		if (request.method !== 'POST') {
			const cached = request.header('if-none-match')?.includes(headers.ETag);
			return cached ? { status: 304, headers } : { status: 200, headers, body: content };
		}

		const payloads = this.#options.hidePayloads ? 'hidden' : 'shown';
		await query(route.settings, payloads, request.header('time-zone') || 'UTC');
		if (route.access !== 'read') {
			if (user.access !== 'write')
				throw new HttpError(403, '25006', 'You have read-only access.');
			this.#rejectDuplicate(call);
			await query(SET_USER_SQL, Buffer.from(user.name).toString('hex'));
			[call.auditArguments] = await query(route.audit, call.body);
		}
		const started = performance.now();
		let [body] = await query(content, call.body);
		headers['Server-Timing'] = `db;dur=${(performance.now() - started).toFixed(1)}`;
		if (Buffer.byteLength(body) > route.maxResponse) {
			throw new HttpError(500, '54000', 'The response is too large.');
		}
		if (route.needs) {
			body = JSON.stringify({
				user,
				needs: route.needs[user.access],
				who: JSON.parse(body) as unknown,
			});
		}
		return { status: 200, headers, body };
	}

	// Browsers resend a request if the connection breaks before the response arrives.
	#rejectDuplicate({ request, user }: DashboardCall): void {
		const header = request.header('idempotency-key');
		if (!header) return;
		const key = JSON.stringify([user.name, header.slice(0, 100)]);
		if (this.#idempotencyKeys.has(key)) throw outcomeUnknownError();
		const [oldest] = this.#idempotencyKeys.add(key);
		if (this.#idempotencyKeys.size > MAX_IDEMPOTENCY_KEYS) this.#idempotencyKeys.delete(oldest);
	}

	#toHttpError(call: DashboardCall, error: DatabaseError | HttpError): HttpError {
		if (error instanceof HttpError) return error;
		const { severity, code = '', message, hint, detail } = error;
		if (!severity || /^(08|28|57P)/.test(code)) {
			// Connection errors can reveal host and role names, so keep them out of the response.
			this.#log.write('warn', 'dashboard cannot reach the database', { err: error });
			if (call.auditArguments) return outcomeUnknownError();
			return new HttpError(503, '08006', 'The database is busy or unreachable.');
		}
		if (!call.route) return new HttpError(503, code, message, SETUP_HINTS[code] ?? hint);
		const statuses = Object.entries(call.route.statuses ?? {});
		const status = statuses.find(([prefix]) => code.startsWith(prefix))?.[1] ?? 500;
		// The error detail can include row data, so hide it along with payloads.
		return new HttpError(
			status,
			code,
			message,
			hint,
			this.#options.hidePayloads ? undefined : detail,
		);
	}

	#logChange(call: DashboardCall, status: number): void {
		const fields = {
			user: call.user.name,
			function: call.request.path.slice('api/'.length),
			status,
		};
		const line =
			`dashboard change: user=${JSON.stringify(fields.user)} function=${fields.function} ` +
			`status=${status} arguments=${call.auditArguments ?? ''}`;
		this.#log.write('info', sanitizeLogLine(line), fields);
	}
}
