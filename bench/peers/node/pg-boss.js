// pg-boss: the tuned settings are what its page "Workers" offers for latency (LISTEN/NOTIFY) and for a backlog (batches,
// fetched without a pause while they are full).
'use strict';

const { PgBoss } = require('pg-boss');

const batches = { batchSize: 1000, burstWhenBatchFull: true, pollingIntervalSeconds: 0.5 };
const settings = {
	tuned: { boss: { useListenNotify: true }, queue: { notify: true }, work: batches },
	groups: { boss: { useListenNotify: true }, queue: { notify: true, policy: 'key_strict_fifo' }, work: batches },
	// Commits that notify cannot share a flush, so this is for jobs enqueued one by one.
	polling: { boss: {}, queue: {}, work: batches },
};

async function boss(variant, more) {
	const it = new PgBoss({ ...settings[variant].boss, ...more, connectionString: process.env.PEERS_URL });
	it.on('error', console.error);
	await it.start();
	return it;
}

exports.setup = async (variant) => {
	await (await boss(variant)).createQueue('q', settings[variant].queue);
	return settings[variant];
};

exports.producer = async (variant) => {
	// Only the worker looks after the queues.
	const it = await boss(variant, { supervise: false, schedule: false, useListenNotify: false });
	return {
		one: ({ data }) => it.send('q', data),
		many: (jobs) => it.insert('q', jobs.map(({ data, group }) => ({ data, singletonKey: group }))),
	};
};

exports.work = async (variant, run) => {
	const it = await boss(variant);
	await it.work('q', settings[variant].work, async (jobs) => {
		for (const { data } of jobs) run(data);
	});
};
