'use strict';

const { defineJob, closeBatch, signal } = require('./src/define');
const { getJob, findJob, cancel, retry, waitJob } = require('./src/client');
const { createQueue, pauseQueue, resumeQueue, countJobs } = require('./src/client');
const { follow } = require('./src/follow');
const { subscribe } = require('./src/subscribe');
const { Worker } = require('./src/worker');
const { ChildFailed, Snooze, Discard, RetryIn, Stuck } = require('./src/outcomes');
const { inSubprocess } = require('./src/processes');
const { serveHandler } = require('./src/child');
const { enqueued, runAll } = require('./src/testing');

module.exports = {
	defineJob,
	closeBatch,
	signal,
	getJob,
	findJob,
	cancel,
	retry,
	waitJob,
	follow,
	subscribe,
	countJobs,
	createQueue,
	pauseQueue,
	resumeQueue,
	Worker,
	inSubprocess,
	serveHandler,
	ChildFailed,
	Snooze,
	Discard,
	RetryIn,
	Stuck,
	enqueued,
	runAll,
};
