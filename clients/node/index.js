'use strict';

const { defineJob, closeBatch, signal } = require('./src/define');
const { getJob, listJobs, listJobsPage, findJob, waitJob, explainJob } = require('./src/jobs');
const { cancel, retry, rerun, retryDeadJobs, alterJob, deleteJobs } = require('./src/jobs');
const { countJobs, getQueue, listQueues } = require('./src/queues');
const { createQueue, pauseQueue, resumeQueue, purgeQueue, dropQueue } = require('./src/queues');
const { pauseGroup, resumeGroup, unblockGroup } = require('./src/groups');
const { listSchedules, unschedule } = require('./src/schedules');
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
	listJobs,
	listJobsPage,
	findJob,
	cancel,
	retry,
	rerun,
	retryDeadJobs,
	alterJob,
	deleteJobs,
	explainJob,
	waitJob,
	follow,
	subscribe,
	countJobs,
	getQueue,
	listQueues,
	createQueue,
	pauseQueue,
	resumeQueue,
	purgeQueue,
	dropQueue,
	pauseGroup,
	resumeGroup,
	unblockGroup,
	listSchedules,
	unschedule,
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
