// Polls the database for follow() and subscribe(). Callers that use the same pool share queries.

import { setTimeout as sleep } from 'timers/promises';
import { queryRows, arrayLiteral, sqlstate, type Connection } from './database';
import type { Resolvers } from './types';

interface PollRequest extends Resolvers<unknown> {
	sql: string;
	subject: string; // a job ID or queue name
	startAfter: string | number;
}

const POLL_INTERVAL_MS = 100;
const OUTAGE_TIMEOUT_MS = 30000; // how long to keep retrying while the server is unreachable

// Requests waiting for the next poll, by pool. Sharing is only an optimization, so it is fine for a
// second copy of the library to poll separately.
const pendingRequests = new WeakMap<Connection, PollRequest[]>();

function isTransient(error: unknown): boolean {
	if (error instanceof TypeError) return false;
	return !/^(0A|22|25|3F|42|JQ)/.test(sqlstate(error));
}

async function queryWithRetry(
	db: Connection,
	sql: string,
	requests: PollRequest[],
): Promise<unknown[]> {
	const column = (name: 'subject' | 'startAfter') =>
		arrayLiteral(requests.map((request) => request[name]));
	for (
		const deadline = performance.now() + OUTAGE_TIMEOUT_MS;
		;
		await sleep(5 * POLL_INTERVAL_MS)
	) {
		try {
			return await queryRows(db, sql, [column('subject'), column('startAfter')]);
		} catch (error) {
			if (!isTransient(error) || performance.now() > deadline) throw error;
		}
	}
}

// Runs one query for all requests. If the server rejects it, retries them individually, so that one
// bad request (for a dropped queue, say) doesn't fail the others.
async function resolveRequests(
	db: Connection,
	sql: string,
	requests: PollRequest[],
): Promise<void> {
	try {
		const rows = await queryWithRetry(db, sql, requests);
		requests.forEach((request, n) => request.resolve(rows[n]));
	} catch (error) {
		if (requests.length === 1 || isTransient(error)) {
			for (const request of requests) request.reject(error);
		} else {
			for (const request of requests) await resolveRequests(db, sql, [request]);
		}
	}
}

async function pollLoop(db: Connection, pending: PollRequest[]): Promise<void> {
	pendingRequests.set(db, pending);
	while (pending.length > 0) {
		const requests = pending.splice(0);
		for (const sql of new Set(requests.map((request) => request.sql))) {
			const batch = requests.filter((request) => request.sql === sql);
			await resolveRequests(db, sql, batch);
		}
		await sleep(POLL_INTERVAL_MS);
	}
	pendingRequests.delete(db);
}

// Adds a request to the next poll, and returns its row. The statement takes parallel arrays of
// subjects and positions, and must return one row per request, in order.
export function pollShared<Row>(
	db: Connection,
	sql: string,
	subject: string,
	startAfter: string | number,
): Promise<Row> {
	return new Promise((resolve, reject) => {
		const request = { sql, subject, startAfter, resolve, reject };
		const pending = pendingRequests.get(db);
		if (pending) pending.push(request);
		else void pollLoop(db, [request]);
	});
}
