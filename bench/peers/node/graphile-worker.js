// Graphile Worker, tuned as its "Performance" page recommends.
'use strict';

const { Logger, makeWorkerUtils, run: start, runMigrations } = require('graphile-worker');

const tuned = {
	concurrentJobs: 24,
	maxPoolSize: 25,
	localQueue: { size: 500 },
	completeJobBatchDelay: 0,
	failJobBatchDelay: 0,
};
const settings = { tuned, groups: tuned };
const logger = new Logger(() => (level, message) => {
	if (level === 'error') console.error(message);
});
const options = (variant) => ({
	preset: { worker: { ...settings[variant], connectionString: process.env.PEERS_URL } },
	logger,
});

exports.setup = async (variant) => {
	await runMigrations(options(variant));
	return settings[variant];
};

exports.producer = async (variant) => {
	const utils = await makeWorkerUtils(options(variant));
	return {
		one: ({ data }) => utils.addJob('compare', data),
		many: (jobs) =>
			utils.addJobs(
				jobs.map(({ data, group }) => ({
					identifier: 'compare',
					payload: data,
					queueName: group,
				})),
			),
	};
};

exports.work = async (variant, run) => {
	const compare = async (data) => run(data);
	await start({ ...options(variant), noHandleSignals: true, taskList: { compare } });
};
