// Adapts the dashboard to Node.js and Fetch-style HTTP servers.

import type { IncomingMessage, ServerResponse } from 'http';
import type { Pool } from '../db/database';
import type { Unchecked } from '../db/types';
import { checkArgumentCount } from '../db/values';
import { HttpError, DashboardMount, type DashboardOptions } from './mount';

/** The global `Request` or `Response` type, if your TypeScript configuration declares it. */
export type FetchType<Name extends 'Request' | 'Response'> =
	typeof globalThis extends Record<Name, { prototype: infer Instance }> ? Instance : Unchecked;

type NodeRequest = IncomingMessage & { originalUrl?: string; body?: unknown; rawBody?: unknown };

function rejectUnsafeNumber(_key: string, value: unknown): unknown {
	if (typeof value === 'number' && Math.abs(value) > Number.MAX_SAFE_INTEGER) {
		const hint = 'Mount the dashboard before the body parser.';
		throw new HttpError(400, '22003', 'A body parser rounded a number in the request.', hint);
	}
	return value;
}

// Reads the request body. The dashboard page sends it as text/plain, which JSON body parsers
// normally skip. If a parser has consumed it anyway, we rebuild it from the parsed value. This is
// safe for job payloads, which are embedded as strings, so their numbers are never rounded.
async function* readRequestBody(request: NodeRequest): AsyncIterable<Uint8Array> {
	if (!request.readableEnded) {
		yield* request.iterator({ destroyOnReturn: false });
		return;
	}
	const body = request.rawBody ?? request.body;
	if (body instanceof Uint8Array) yield body;
	else if (typeof body === 'string') yield Buffer.from(body);
	else if (body !== undefined) yield Buffer.from(JSON.stringify(body, rejectUnsafeNumber));
}

/**
 * Returns a request handler that serves the dashboard in Express, NestJS or `http.createServer`.
 * Mount it with `app.use('/admin/jobs', dashboard(pool, { authorize }))`.
 *
 * @param pool A pg pool. The dashboard uses at most two of its connections at once, and none until
 * the first request. The pool's database role limits what any user can see and do.
 * @throws TypeError if the pool or an option is invalid, or `authorize` is missing.
 */
export function dashboard<Req = Unchecked>(
	pool: Pool<unknown>,
	options: DashboardOptions<Req>,
): (request: Req, response: object) => Promise<void> {
	checkArgumentCount('dashboard', arguments.length, 2);
	const mount = new DashboardMount(pool, options);
	return async (original, outgoing) => {
		const request = original as NodeRequest;
		const response = outgoing as ServerResponse;
		const [path] = request.url!.split('?');
		const lastSegment = (request.originalUrl ?? path).split('?')[0].split('/').at(-1);
		const { status, headers, body } = await mount.serve(original, {
			method: request.method!,
			path: path.slice(1),
			redirect: path === '/' && lastSegment ? `./${lastSegment}/` : undefined,
			header: (name) => request.headers[name]?.toString(),
			body: () => readRequestBody(request),
		});
		request.resume(); // discards the rest of a rejected body
		if (response.headersSent) return; // a timeout middleware may have responded already
		response.statusCode = status;
		for (const [name, value] of Object.entries(headers)) response.setHeader(name, value);
		if (status === 408) response.setHeader('Connection', 'close');
		response.end(body);
	};
}

/**
 * Like {@link dashboard}, but the handler takes a Fetch API `Request` and returns a `Response`.
 * In Next.js, export it as `GET` and `POST` from `app/admin/jobs/[[...path]]/route.js`.
 */
export function dashboardFetch<Req = FetchType<'Request'>>(
	pool: Pool<unknown>,
	options: DashboardOptions<Req>,
): (request: Req) => Promise<FetchType<'Response'>> {
	checkArgumentCount('dashboardFetch', arguments.length, 2);
	const mount = new DashboardMount(pool, options);
	return async (original) => {
		const request = original as Request;
		// We don't know the mount prefix, so identify the statement or file by the end of the path.
		const { pathname } = new URL(request.url);
		const pathPattern = request.method === 'POST' ? /\/(api\/[^/]+)\/?$/ : /\/([^/]+\.[^/.]+)$/;
		const path = pathPattern.exec(pathname)?.[1] ?? '';
		const lastSegment = pathname.split('/').at(-1);
		const { status, headers, body } = await mount.serve(original, {
			method: request.method,
			path,
			// Redirect to index.html, because Next.js would strip a trailing slash.
			redirect: !path && lastSegment ? `./${lastSegment}/index.html` : undefined,
			header: (name) =>
				request.headers.get(name) ??
				(name === 'host' ? new URL(request.url).host : undefined),
			body: () => request.body?.values({ preventCancel: true }) ?? [],
		});
		return new Response(request.method === 'HEAD' ? null : body, { status, headers });
	};
}
