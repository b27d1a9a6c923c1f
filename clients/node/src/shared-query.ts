// Polls for follow() and subscribe(), combining all readers of a pool into shared queries.

import { setTimeout as sleep } from 'timers/promises';
import { queryRows, arrayLiteral, sqlstate, type Connection } from './database';
import type { Resolvers } from './types';

interface PollRequest extends Resolvers<unknown> {
	sql: string;
	subject: string; // a job ID or queue name
	startAfter: string | number;
}

const POLL_INTERVAL_MS = 100; // between two queries
const OUTAGE_TIMEOUT_MS = 30000; // how long the server may be away

// The requests for the next round, of each database that is asked. This only saves queries: a
// second copy of the package has its own rounds.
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

// A request that the server refuses, such as one for a dropped queue, does not fail the others.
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

// Returns the row for this request from the next round. The statement gets an array of subjects
// and one of positions, and returns a row for each pair, in their order.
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
