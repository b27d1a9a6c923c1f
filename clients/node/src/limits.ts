// Stops a worker when its queues are empty, or it reaches its job or memory limit.

import type { Log } from './log';
import type { WorkerOptions } from './worker-options';

// The job property that gives inSubprocess() the worker's maxMemory. The symbol is global, because
// the two can come from different copies of the library.
export const MAX_MEMORY = Symbol.for('jobq.maxMemory');

export class Limits {
	taken = 0; // jobs that were claimed, and have a handler
	reached: string | null = null; // why the worker takes no more jobs
	readonly untilEmpty: boolean;
	#maxJobs;
	#maxMemory;
	#log;
	#logged = false;

	constructor(options: Pick<WorkerOptions, 'untilEmpty' | 'maxJobs' | 'maxMemory'>, log: Log) {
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
		return this.#maxJobs - this.taken;
	}

	allowClaim() {
		// A worker that is too large from its start still runs a job, so that the queue moves.
		const checksMemory = this.#maxMemory < Infinity && this.taken > 0;
		if (this.jobsLeft <= 0) this.reach(`reached the limit of ${this.taken} jobs`);
		else if (checksMemory && process.memoryUsage.rss() > this.#maxMemory) {
			this.reach(`memory usage exceeds the limit of ${this.#maxMemory} bytes`);
		}
		return this.reached === null;
	}

	// A job that was taken has not run. If it counted, a worker could always end before its first.
	uncount() {
		this.taken--;
		this.reached = null;
	}

	reach(why: string): void {
		if (!this.#logged) this.#log.write('info', `the worker is no longer claiming jobs: ${why}`);
		this.#logged = true;
		this.reached ??= why;
	}
}
