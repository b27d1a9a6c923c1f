// pg-boss, tuned as its "Workers" page recommends: LISTEN/NOTIFY for latency, and large batches
// fetched back to back for throughput.
'use strict';

const { PgBoss } = require('pg-boss');

const batches = { batchSize: 1000, burstWhenBatchFull: true, pollingIntervalSeconds: 0.5 };
const settings = {
	tuned: { boss: { useListenNotify: true }, queue: { notify: true }, work: batches },
	groups: {
		boss: { useListenNotify: true },
		queue: { notify: true, policy: 'key_strict_fifo' },
		work: batches,
	},
	// NOTIFY prevents group commit, so use polling when jobs are enqueued individually.
	polling: { boss: {}, queue: {}, work: batches },
};

async function boss(variant, more) {
	const it = new PgBoss({
		...settings[variant].boss,
		...more,
		connectionString: process.env.PEERS_URL,
	});
	it.on('error', console.error);
	await it.start();
	return it;
}

exports.setup = async (variant) => {
	await (await boss(variant)).createQueue('q', settings[variant].queue);
	return settings[variant];
};

exports.producer = async (variant) => {
	// Leave queue maintenance to the worker process.
	const it = await boss(variant, { supervise: false, schedule: false, useListenNotify: false });
	return {
		one: ({ data }) => it.send('q', data),
		many: (jobs) =>
			it.insert(
				'q',
				jobs.map(({ data, group }) => ({ data, singletonKey: group })),
			),
	};
};

exports.work = async (variant, run) => {
	const it = await boss(variant);
	await it.work('q', settings[variant].work, async (jobs) => {
		for (const { data } of jobs) run(data);
	});
};
