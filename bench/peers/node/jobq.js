// jobq through its Node.js library, with default options.
'use strict';

const { Client } = require('pg');
const { defineJob, Worker } = require('../../../clients/node');

const url = process.env.PEERS_URL;
const job = defineJob('compare', { queue: 'q' });

exports.version = 'this checkout';

exports.setup = async (variant) => {
	const settings = variant === 'limits' ? { groupConcurrency: 3 } : {};
	const db = new Client(url);
	await db.connect();
	await db.query('CREATE EXTENSION jobq');
	await db.query("SELECT jobq.create_queue('q', group_concurrency => $1)", [settings.groupConcurrency]);
	await db.end();
	return { queues: { q: 10 }, ...settings };
};

exports.producer = async () => {
	const db = new Client(url);
	await db.connect();
	return {
		one: ({ data, group }) => job.enqueue(db, data, group && { groupKey: group }),
		many: (jobs, delayed) => {
			const options = {};
			if (delayed) options.delay = '1 day';
			if (jobs[0].group !== undefined) options.groupKeys = jobs.map(({ group }) => group);
			return job.enqueueMany(db, jobs.map(({ data }) => data), options);
		},
	};
};

exports.work = async (variant, run) => {
	const worker = new Worker(url, { queues: { q: 10 } });
	worker.handle(job, async (data) => run(data));
	worker.run();
};
