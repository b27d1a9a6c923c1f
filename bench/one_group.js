// Measures one worker's throughput on 1 ms jobs from queue g, after a two-second warm-up.
// Connection settings come from the PG* environment variables.
//
// Usage: node one_group.js LIBRARY SECONDS
'use strict';

const { setTimeout: sleep } = require('node:timers/promises');

const { defineJob, Worker } = require(process.argv[2]);
const seconds = Number(process.argv[3]);

async function main() {
	let done = 0;
	const job = defineJob('j', { queue: 'g' });
	const worker = new Worker({}, { queues: { g: 10 } });
	worker.handle(job, async () => {
		await sleep(1);
		done++;
	});
	worker.run();
	await sleep(2000);
	done = 0;
	await sleep(seconds * 1000);
	process.stdout.write(`${Math.round(done / seconds)}\n`, () => process.exit());
}

main();
