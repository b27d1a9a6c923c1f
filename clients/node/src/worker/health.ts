// The HTTP health check. It runs in the worker's event loop, so a blocked loop fails it.
//
// The status is 503 while the worker is unhealthy. /live always returns 200, because restarting the
// worker does not fix a database outage.

import * as http from 'http';

/** A snapshot of a worker's health, as served by its health check. */
export interface Health {
	/** Whether the worker can process jobs. It is `false` after the worker has exited. */
	healthy: boolean;
	/** Descriptions of anything that prevents some or all jobs from running. */
	problems: string[];
	/** The worker's name. A generated name is `null` until the worker starts. */
	worker: string | null;
	/** Whether the worker is connected to the database. */
	connected: boolean;
	/** Whether a graceful shutdown has begun. */
	stopping: boolean;
	/** The number of running handlers. */
	running: number;
	/**
	 * Seconds since the server last responded to a request for jobs, or `null` if it has not yet.
	 */
	lastClaimSeconds: number | null;
	/** The number of leases lost before their jobs finished. */
	lost: number;
	/** The job names that the worker received but has no handler for. */
	unknown: string[];
}

// Starts the health check server if a port is given. Returns a function that stops it.
export async function serveHealth(
	port: number | undefined,
	health: () => Health,
): Promise<() => void> {
	if (port === undefined) return () => {};
	const server = http.createServer((request, response) => {
		const state = health();
		const ok = state.healthy || request.url?.endsWith('/live');
		response.writeHead(ok ? 200 : 503, { 'content-type': 'application/json' });
		response.end(`${JSON.stringify(state)}\n`);
	});
	await new Promise<void>((resolve, reject) => {
		server.once('error', reject).listen(port, resolve);
	});
	return () => {
		server.close();
		server.closeAllConnections();
	};
}
