export { adopt } from './adopt';
export {
	closeBatch,
	getBatch,
	listBatchMembers,
	type BatchInfo,
	type BatchMember,
	type MemberState,
} from './batches';
export { serveHandler } from './child';
export { dashboard, dashboardFetch, type FetchType } from './dashboard';
export type { DashboardOptions, DashboardUser } from './dashboard-mount';
export type { Begin, Connection, Database, Pool } from './database';
export { defineJob, signal, type SignalStatus } from './define';
export type { DefineOptions } from './define-options';
export type { Definition, PerformOptions } from './definition';
export type {
	ChildOptions,
	EnqueueManyOptions,
	EnqueueOptions,
	ScheduleOptions,
	Skipping,
} from './enqueue-options';
export { follow, type LogLine } from './follow';
export { pauseGroup, resumeGroup, unblockGroup } from './groups';
export type { Health } from './health';
export type { AbortReason, Job, JobAbortSignal, StepResult } from './job';
export type { Failure, JobInfo, JobState } from './job-info';
export {
	alterJob,
	cancel,
	deleteJobs,
	explainJob,
	findJob,
	getJob,
	listJobs,
	listJobsPage,
	rerun,
	retry,
	retryDeadJobs,
	waitJob,
	type CancelStatus,
	type DeleteStatus,
	type Explanation,
	type ListJobsOptions,
	type RetryDeadJobsOptions,
} from './jobs';
export type { Jsonified } from './jsonified';
export { listWorkers, type WorkerInfo, type WorkerState } from './list-workers';
export type { Logger } from './log';
export type { EnqueueMiddleware, JobMiddleware, NewJob } from './middleware';
export { ChildFailed, Discard, RetryIn, Snooze, Stuck, type Child, type Outcome } from './outcomes';
export { inSubprocess } from './processes';
export { queryJobs, type JobQuery, type JobQueryResult } from './query-jobs';
export type { QueueOptions, QueueSettings } from './queue-settings';
export {
	countJobs,
	createQueue,
	dropQueue,
	getQueue,
	listQueues,
	pauseQueue,
	purgeQueue,
	resumeQueue,
	type JobCounts,
	type PurgeOptions,
	type QueueInfo,
} from './queues';
export { listSchedules, unschedule, type ScheduleInfo } from './schedules';
export { shardOf } from './shards';
export { subscribe, type Event, type EventName, type QueueEvent } from './subscribe';
export { enqueued, runAll } from './testing';
export type { Interval, Unchecked } from './types';
export { Worker } from './worker';
export type { WorkerOptions } from './worker-options';

/**
 * Lets `import jobq from 'jobq'` work in TypeScript and bundlers, as it does in Node.js itself.
 *
 * @hidden
 */
export * as default from './index';
