// Workload for instructions.sh. Enqueues jobs to queue q, waiting for each call's jobs to complete
// before making the next call. Connection settings come from the PG* environment variables.
//
// Usage: node life.js LIBRARY PAYLOAD_FILE CALLS JOBS_PER_CALL [PRIORITY]
'use strict';

const { readFileSync } = require('node:fs');
const { setTimeout: sleep } = require('node:timers/promises');
const { Client } = require('pg');

const { defineJob, Worker } = require(process.argv[2]);
const payload = JSON.parse(readFileSync(process.argv[3]));
const [calls, jobs, priority] = process.argv.slice(4).map(Number);

async function main() {
	const job = defineJob('mail', { queue: 'q', priority });
	const db = new Client();
	await db.connect();
	new Worker({}, { queues: { q: Math.max(jobs, 10) } }).handle(job, () => {}).run();
	for (let call = 0; call < calls; call++) {
		await (jobs === 1
			? job.enqueue(db, payload)
			: job.enqueueMany(db, Array(jobs).fill(payload)));
		do await sleep(50);
		while ((await db.query('SELECT FROM jobq_internal.job LIMIT 1')).rowCount > 0);
	}
	process.exit(0);
}

main();
