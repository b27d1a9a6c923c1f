'use strict';

const { defineJob, closeBatch, signal } = require('./src/define');
const { Worker } = require('./src/worker');
const { Snooze, Discard, RetryIn, Stuck } = require('./src/outcomes');
const { inProcess } = require('./src/processes');
const { enqueued, runAll } = require('./src/testing');

module.exports = {
	defineJob,
	closeBatch,
	signal,
	Worker,
	inProcess,
	Snooze,
	Discard,
	RetryIn,
	Stuck,
	enqueued,
	runAll,
};
