// Stops a worker when its queues are empty, or it reaches its job or memory limit.

import type { WorkerLog } from '../client/logger';
import type { JobRun } from './claimed-job';
import type { WorkerOptions } from './worker-options';

export class WorkerLimits {
	claimedJobs = 0; // total jobs claimed, excluding those without a handler
	stopReason: string | null = null; // why the worker has stopped claiming jobs
	readonly untilEmpty: boolean;
	#maxJobs;
	#maxMemory;
	#log;
	#stopReasonLogged = false;

	constructor(
		options: Pick<WorkerOptions, 'untilEmpty' | 'maxJobs' | 'maxMemory'>,
		log: WorkerLog,
	) {
		const { untilEmpty = false, maxJobs = Infinity, maxMemory = Infinity } = options;
		if (!(maxJobs >= 1 && maxMemory >= 1)) {
			throw new RangeError('maxJobs and maxMemory must be at least 1');
		}
		this.untilEmpty = untilEmpty;
		this.#maxJobs = Math.floor(maxJobs);
		this.#maxMemory = maxMemory;
		this.#log = log;
	}

	get jobsLeft() {
		return this.#maxJobs - this.claimedJobs;
	}

	// isIdle says that the worker holds no jobs, so none can be discounted any more.
	canClaim(isIdle: boolean) {
		// Run at least one job even if we start out over the memory limit, so that the queue makes
		// progress.
		const checksMemory = this.#maxMemory < Infinity && this.claimedJobs > 0;
		if (this.jobsLeft <= 0 && isIdle) {
			this.markReached(`reached the limit of ${this.claimedJobs} jobs`);
		} else if (checksMemory && process.memoryUsage.rss() > this.#maxMemory) {
			this.markReached(`memory usage exceeds the limit of ${this.#maxMemory} bytes`);
		}
		return this.stopReason === null && this.jobsLeft > 0;
	}

	countJob(run: JobRun): void {
		run.countsTowardLimit = true;
		this.claimedJobs++;
	}

	// Stops counting a job that was claimed but never ran. Otherwise, a worker could keep reaching
	// its limit without running a single job.
	discountJob(run: JobRun): void {
		if (!run.countsTowardLimit) return;
		run.countsTowardLimit = false;
		this.claimedJobs--;
		this.stopReason = null;
	}

	markReached(reason: string): void {
		if (!this.#stopReasonLogged)
			this.#log.write('info', `the worker is no longer claiming jobs: ${reason}`);
		this.#stopReasonLogged = true;
		this.stopReason ??= reason;
	}
}
