// The Node.js test applications. application.py describes what they serve.
'use strict';

const { Readable } = require('stream');
const { dashboard, dashboardFetch } = require('jobq-client');
const pg = require('pg');

const [kind, port] = process.argv.slice(2);
const types = { getTypeParser: () => () => 'a custom type parser' };
const pool = new pg.Pool({ max: 4, types }).on('error', () => {});
const express = require(kind === 'express4' ? 'express4' : 'express');
const app = express();

function userOf(cookie) {
	const user = /user=([^;]*)/.exec(cookie)?.[1];
	if (!user) throw Object.assign(new Error('Unauthorized'), { status: 401 });
	if (user === 'redirected') throw Object.assign(new Error('Found'), { status: 302 });
	if (user === 'denied') throw Object.assign(new Error('Forbidden'), { statusCode: 403 });
	return JSON.parse(decodeURIComponent(user));
}

// Calls a Fetch-style handler as Next.js does, which includes removing a trailing slash.
function likeNext(handler) {
	return async (request, response) => {
		const { method, headers, originalUrl: url } = request;
		if (url.endsWith('/')) return response.redirect(308, url.slice(0, -1));
		const body = method === 'POST' ? Readable.toWeb(request) : null;
		const init = { method, headers, body, duplex: 'half' };
		const result = await handler(new Request(`http://localhost${url}`, init));
		await body?.pipeTo(new WritableStream()).catch(() => {});
		response.writeHead(result.status, Object.fromEntries(result.headers));
		response.end(await result.text());
	};
}

function mount(hidePayloads) {
	if (kind === 'fetch') {
		const authorize = async (request) => userOf(request.headers.get('cookie'));
		return likeNext(dashboardFetch(pool, { authorize, hidePayloads }));
	}
	return dashboard(pool, {
		authorize: (request) => userOf(request.headers.cookie),
		hidePayloads,
	});
}

app.use(require('helmet')(), require('cors')({ origin: true, credentials: true }));
if (kind === 'express5') app.use(express.json({ limit: '5mb' }));
if (kind === 'express4') app.use(express.raw({ type: 'application/json' }));

// The "login" cookie simulates the various ways that login middleware can reject a user.
app.use((request, response, next) => {
	const login = /login=([^;]*)/.exec(request.headers.cookie)?.[1];
	if (request.path === '/login') response.send('<h1>Sign in</h1>');
	else if (login === '401') response.status(401).json({ message: 'Unauthorized' });
	else if (login) response.redirect(login);
	else next();
});
app.use('/admin/jobs', mount(false));
app.use('/hidden', mount(true));
app.get('/hold', (_, response) => pool.query('SELECT hold()').then(() => response.end()));
app.listen(Number(port), '127.0.0.1');
