// Polls for follow() and subscribe(), combining all readers of a pool into shared queries.

import { setTimeout as sleep } from 'timers/promises';
import { rowsOf, arrayText, sqlstate, type Connection } from './database';
import type { Resolvers } from './types';

interface PollRequest extends Resolvers<unknown> {
	sql: string;
	subject: string; // a job ID or queue name
	startAfter: string | number;
}

const PAUSE = 100; // between two queries
const PATIENCE = 30000; // how long the server may be away

// The requests for the next round, of each database that is asked. This only saves queries: a
// second copy of the package has its own rounds.
const waiting = new WeakMap<Connection, PollRequest[]>();

function mayPass(error: unknown): boolean {
	if (error instanceof TypeError) return false;
	return !/^(0A|22|25|3F|42|JQ)/.test(sqlstate(error));
}

async function read(db: Connection, sql: string, requests: PollRequest[]): Promise<unknown[]> {
	const column = (name: 'subject' | 'startAfter') =>
		arrayText(requests.map((request) => request[name]));
	for (const end = performance.now() + PATIENCE; ; await sleep(5 * PAUSE)) {
		try {
			return await rowsOf(db, sql, [column('subject'), column('startAfter')]);
		} catch (error) {
			if (!mayPass(error) || performance.now() > end) throw error;
		}
	}
}

// A request that the server refuses, such as one for a dropped queue, does not fail the others.
async function answer(db: Connection, sql: string, requests: PollRequest[]): Promise<void> {
	try {
		const rows = await read(db, sql, requests);
		requests.forEach((request, n) => request.resolve(rows[n]));
	} catch (error) {
		if (requests.length === 1 || mayPass(error)) {
			for (const request of requests) request.reject(error);
		} else {
			for (const request of requests) await answer(db, sql, [request]);
		}
	}
}

async function serve(db: Connection, next: PollRequest[]): Promise<void> {
	waiting.set(db, next);
	while (next.length > 0) {
		const requests = next.splice(0);
		for (const sql of new Set(requests.map((request) => request.sql))) {
			const alike = requests.filter((request) => request.sql === sql);
			await answer(db, sql, alike);
		}
		await sleep(PAUSE);
	}
	waiting.delete(db);
}

// Returns the row for this request from the next round. The statement gets an array of subjects
// and one of positions, and returns a row for each pair, in their order.
export function askShared<Row>(
	db: Connection,
	sql: string,
	subject: string,
	startAfter: string | number,
): Promise<Row> {
	return new Promise((resolve, reject) => {
		const request = { sql, subject, startAfter, resolve, reject };
		const next = waiting.get(db);
		if (next) next.push(request);
		else void serve(db, [request]);
	});
}
