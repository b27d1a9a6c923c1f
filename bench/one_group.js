// node one_group.js LIBRARY SECONDS: prints how many jobs of 1 ms a worker of the queue g runs per
// second, after two seconds in which it adapts. The server is that of the PG variables.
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
