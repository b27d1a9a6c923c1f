// Polls for follow() and subscribe(), combining all readers of a pool into shared queries.
'use strict';

const { setTimeout: sleep } = require('timers/promises');
const { rowsOf, arrayText, sqlstate } = require('./database');

const PAUSE = 100; // between two queries
const PATIENCE = 30000; // how long the server may be away

// The requests for the next round, of each database that is asked. This only saves queries: a
// second copy of the package has its own rounds.
const waiting = new WeakMap();

function mayPass(error) {
	if (error instanceof TypeError) return false;
	return !/^(0A|22|25|3F|42|JQ)/.test(sqlstate(error) ?? '');
}

async function read(db, sql, requests) {
	const column = (name) => arrayText(requests.map((request) => request[name]));
	for (const end = performance.now() + PATIENCE; ; await sleep(5 * PAUSE)) {
		try {
			return await rowsOf(db, sql, [column('subject'), column('startAfter')]);
		} catch (error) {
			if (!mayPass(error) || performance.now() > end) throw error;
		}
	}
}

// A request that the server refuses, such as one for a dropped queue, does not fail the others.
async function answer(db, sql, requests) {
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

async function serve(db, next) {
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
function askShared(db, sql, subject, startAfter) {
	return new Promise((resolve, reject) => {
		const request = { sql, subject, startAfter, resolve, reject };
		if (waiting.has(db)) waiting.get(db).push(request);
		else serve(db, waiting.set(db, [request]).get(db));
	});
}

module.exports = { askShared };
