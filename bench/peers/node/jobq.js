// jobq through its Node.js library, with default options.
'use strict';

const { Client, Pool } = require('pg');
const { defineJob, Worker } = require('jobq-client');

const url = process.env.PEERS_URL;
const job = defineJob('compare', { queue: 'q' });

exports.version = 'this checkout';

exports.setup = async () => {
	const db = new Client(url);
	await db.connect();
	await db.query('CREATE EXTENSION jobq');
	await db.query("SELECT jobq.create_queue('q')");
	await db.end();
	return { queues: { q: 10 } };
};

exports.producer = async () => {
	const max = Number(process.env.PEERS_POOL);
	const db = max ? new Pool({ connectionString: url, max }) : new Client(url);
	if (!max) await db.connect();
	return {
		one: ({ data }) => job.enqueue(db, data),
		many: (jobs) => {
			const options = {};
			if (jobs[0].group !== undefined) options.groupKeys = jobs.map(({ group }) => group);
			return job.enqueueMany(
				db,
				jobs.map(({ data }) => data),
				options,
			);
		},
	};
};

exports.work = async (variant, run) => {
	const worker = new Worker(url, { queues: { q: 10 } });
	worker.handle(job, async (data) => run(data));
	worker.run();
};
