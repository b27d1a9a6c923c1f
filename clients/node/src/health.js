// The HTTP health check. It runs in the worker's event loop, so a blocked loop fails it.
//
// The status is 503 while the worker is unhealthy. /live always returns 200, because restarting the
// worker does not fix a database outage.
'use strict';

const http = require('http');

// Returns the function that ends the endpoint.
async function serveHealth(port, health) {
	if (port === undefined) return () => {};
	const server = http.createServer((request, response) => {
		const state = health();
		const good = state.healthy || request.url.endsWith('/live');
		response.writeHead(good ? 200 : 503, { 'content-type': 'application/json' });
		response.end(`${JSON.stringify(state)}\n`);
	});
	await new Promise((resolve, reject) => {
		server.once('error', reject).listen(port, resolve);
	});
	return () => {
		server.close();
		server.closeAllConnections?.();
	};
}

module.exports = { serveHealth };
