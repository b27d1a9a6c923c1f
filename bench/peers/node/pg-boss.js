// pg-boss: the tuned settings are what its page "Workers" offers for latency (LISTEN/NOTIFY) and for a backlog (batches,
// fetched without a pause while they are full).
'use strict';

const { PgBoss } = require('pg-boss');

const batches = { batchSize: 1000, burstWhenBatchFull: true, pollingIntervalSeconds: 0.5 };
const settings = {
	default: { boss: {}, queue: {}, work: {} },
	tuned: { boss: { useListenNotify: true }, queue: { notify: true }, work: batches },
	groups: { boss: { useListenNotify: true }, queue: { notify: true, policy: 'key_strict_fifo' }, work: batches },
	limits: { boss: { useListenNotify: true }, queue: { notify: true }, work: { ...batches, groupConcurrency: 3 } },
	// Commits that notify cannot share a flush, so these are for jobs enqueued one by one.
	polling: { boss: {}, queue: {}, work: batches },
	'groups, polling': { boss: {}, queue: { policy: 'key_strict_fifo' }, work: batches },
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
	const tomorrow = new Date(Date.now() + 86400e3);
	return {
		one: ({ data, group }) => it.send('q', data, group && { singletonKey: group }),
		many: (jobs, delayed) =>
			it.insert('q', jobs.map(({ data, group }) => ({
				data,
				...(group !== undefined && (variant === 'limits' ? { group: { id: group } } : { singletonKey: group })),
				...(delayed && { startAfter: tomorrow }),
			}))),
	};
};

exports.work = async (variant, run) => {
	const it = await boss(variant);
	await it.work('q', settings[variant].work, async (jobs) => {
		for (const { data } of jobs) run(data);
	});
};
