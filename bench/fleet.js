// Measures how many SQL calls a fleet of workers makes per job. Run by fleet.sh.
//
// Usage: node fleet.js WORKERS JOBS_PER_SECOND SECONDS
//
// Each worker has 10 slots. Jobs take 50 ms, and are enqueued individually at random intervals.
'use strict';

const { readFileSync } = require('node:fs');
const { join } = require('node:path');
const { setTimeout: sleep } = require('node:timers/promises');
const pg = require('pg');
const { defineJob, Worker } = require('jobq-client');
// The package doesn't export its internals, so load this one by its file name.
const { Connection } = require(join(require.resolve('jobq-client'), '../db/connection'));

const WARM_UP = 5; // seconds
const WAITING = `SELECT count(*)::int FROM pg_stat_activity
	WHERE state = 'active' AND query LIKE '/*%CALL jobq._wait(%'
		AND NOT EXISTS (SELECT FROM jobq_internal.job)`;
const [workers, rate, seconds] = process.argv.slice(2).map(Number);
const payload = JSON.parse(readFileSync(`${__dirname}/baselines/payload.json`));
const job = defineJob('mail', { queue: 'q' });
const calls = new Map();

// Count the workers' statements. The producer uses a plain pg pool, so it isn't counted.
const { query } = Connection.prototype;
Connection.prototype.query = function (text, ...rest) {
	// Use the last function, because an interrupt precedes a completion in the same statement.
	const name = /.*jobq\._?(\w+)\(/s.exec(text)?.[1];
	if (name) calls.set(name, (calls.get(name) ?? 0) + 1);
	return query.call(this, text, ...rest);
};

// Enqueues jobs for `duration` seconds, waits for the workers to go idle, and returns the job
// count.
async function produce(pool, duration) {
	const sent = [];
	const end = performance.now() + duration * 1000;
	for (let at = performance.now(); at < end; at -= (Math.log(1 - Math.random()) * 1000) / rate) {
		await sleep(Math.max(at - performance.now(), 0));
		sent.push(job.enqueue(pool, payload));
	}
	await Promise.all(sent);
	for (let tries = 0; (await pool.query(WAITING)).rows[0].count < workers; tries++) {
		if (tries === 600) throw new Error('the workers did not become idle within a minute');
		await sleep(100);
	}
	return sent.length;
}

async function main() {
	const pool = new pg.Pool({ max: 4 });
	for (let n = 0; n < workers; n++) {
		new Worker({}, { queues: { q: 10 }, name: `worker ${n}` })
			.handle(job, () => sleep(50))
			.run();
	}
	await produce(pool, WARM_UP);
	calls.clear();
	const jobs = await produce(pool, seconds);
	console.log(`calls per job (${jobs} jobs)|`);
	for (const [name, count] of [...calls].sort())
		console.log(`${name}|${(count / jobs).toFixed(2)}`);
	process.exit(0);
}

main();
