// Polls the database for follow() and subscribe(). Callers that use the same pool share queries.

import { setTimeout as sleep } from 'timers/promises';
import { queryRows, arrayLiteral, sqlstate, type Connection } from './database';
import type { Resolvers } from './types';

interface PollRequest extends Resolvers<unknown> {
	sql: string;
	subject: string; // a job ID or queue name
	startAfter: string | number;
	deadline: number; // when to stop retrying
	signal?: AbortSignal;
}

const POLL_INTERVAL_MS = 100;
const RETRY_DELAY_MS = 500; // the poll interval during an outage
const START_TIMEOUT_MS = 30000; // how long to keep retrying a stream's first request

// How drivers report a pool or client that will never reconnect. They have no error code for that.
const CLOSED_MESSAGES = [
	'after calling end on the pool', // pg.Pool
	'is not queryable', // pg.Client
	'CONNECTION_ENDED', // postgres.js
	'Postgres client is closed', // Prisma 8
	'Unable to acquire a connection', // Knex
	'driver has already been destroyed', // Kysely
	'Driver not Connected', // TypeORM
];

// Requests waiting for the next poll, by pool. Sharing is only an optimization, so it is fine for a
// second copy of the library to poll separately.
const pendingRequests = new WeakMap<Connection, PollRequest[]>();

function isClosed(error: unknown): boolean {
	if (!(error instanceof Error)) return false;
	return CLOSED_MESSAGES.some((text) => error.message.includes(text)) || isClosed(error.cause);
}

function isTransient(error: unknown): boolean {
	if (error instanceof TypeError || isClosed(error)) return false;
	return !/^(0A|22|25|3F|42|JQ)/.test(sqlstate(error));
}

// Runs one query for all requests, and returns those to retry. If the server rejects the query,
// runs them individually, so that a bad one (for a dropped queue, say) doesn't fail the others.
async function resolveRequests(
	db: Connection,
	sql: string,
	requests: PollRequest[],
): Promise<PollRequest[]> {
	const column = (name: 'subject' | 'startAfter') =>
		arrayLiteral(requests.map((request) => request[name]));
	const toRetry = [];
	try {
		const rows = await queryRows(db, sql, [column('subject'), column('startAfter')]);
		requests.forEach((request, n) => request.resolve(rows[n]));
	} catch (error) {
		const isOutage = isTransient(error);
		for (const request of requests) {
			if (request.signal?.aborted) request.resolve(null);
			else if (isOutage && performance.now() < request.deadline) toRetry.push(request);
			else if (isOutage || requests.length === 1) request.reject(error);
			else toRetry.push(...(await resolveRequests(db, sql, [request])));
		}
	}
	return toRetry;
}

async function pollLoop(db: Connection, pending: PollRequest[]): Promise<void> {
	pendingRequests.set(db, pending);
	while (pending.length > 0) {
		const requests = pending.splice(0);
		let delay = POLL_INTERVAL_MS;
		for (const sql of new Set(requests.map((request) => request.sql))) {
			const batch = requests.filter((request) => request.sql === sql);
			for (const request of await resolveRequests(db, sql, batch)) {
				pending.push(request);
				delay = RETRY_DELAY_MS;
			}
		}
		await sleep(delay);
	}
	pendingRequests.delete(db);
}

// Adds a request to the next poll, and returns its row. The statement takes parallel arrays of
// subjects and positions, and must return one row per request, in order.
//
// During an outage, an established stream's request is retried until the signal is aborted, and the
// result is then null. A new stream gives up after START_TIMEOUT_MS, since its URL may be wrong.
export function pollShared<Row>(
	db: Connection,
	sql: string,
	subject: string,
	startAfter: string | number,
	{ established, signal }: { established: boolean; signal?: AbortSignal },
): Promise<Row | null> {
	const deadline = established ? Infinity : performance.now() + START_TIMEOUT_MS;
	return new Promise((resolve, reject) => {
		const request = { sql, subject, startAfter, deadline, signal, resolve, reject };
		const pending = pendingRequests.get(db);
		if (pending) pending.push(request);
		else void pollLoop(db, [request]);
	});
}
