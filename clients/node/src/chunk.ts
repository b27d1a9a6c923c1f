// Runs bulk handlers, which process a chunk of jobs in one call.
//
// Each job passes through middleware and payload parsing separately, and then waits in join(). Once
// every job has arrived or failed, the handler is called, and each job receives its own result. The
// handler does not inherit any job's async context.

import { AsyncResource } from 'async_hooks';
import { resolveResult } from './resolve-result';
import type { BulkFunction, BulkHandler, HandlerFunction, Registration } from './handlers';
import type { Job } from './job';
import { LeaseEnded } from './outcomes';
import type { JobRun } from './run';
import type { MaybeObject } from './types';
import { isError } from './values';

type FindDefinition = (run: JobRun) => Registration | undefined;

// A job that is waiting in join().
interface JoinedJob {
	payload: unknown;
	job: Job;
	resolve: (result: Promise<unknown>) => void;
}

// A bad payload fails its whole chunk, and must not delay the others for long, or kill them.
const mustRunAlone = (run: JobRun) =>
	run.attempt === 3 || (run.attempt > 1 && run.attempt >= run.maxAttempts);

// Returns the result of one job, or throws its error.
function outcomeAt(outcomes: unknown, position: number, count: number): unknown {
	if (outcomes === undefined) return undefined;
	if (!Array.isArray(outcomes) || outcomes.length !== count) {
		throw new TypeError(
			`a bulk handler must return nothing or an array of ${count} outcomes, one per job`,
		);
	}
	const outcome = outcomes[position] as MaybeObject;
	if (isError(outcome) || typeof outcome?.stack === 'string') throw outcome;
	return outcome;
}

// The handler of one job that is a chunk by itself, as in the helpers for tests.
export function toSingleHandler(bulkHandler: BulkFunction): HandlerFunction {
	return async (payload, job) =>
		outcomeAt(await resolveResult(bulkHandler([payload], [job])), 0, 1);
}

// The jobs that share one slot.
export class JobChunk {
	leases: JobRun[][] = []; // arrays of jobs: those of one group lease, or a single one
	outcomes = new Map<JobRun, [failed: boolean, value: unknown]>(); // how the jobs have ended
	timer?: NodeJS.Timeout; // ends the gathering
	size = 0;
	capacity: number;
	readonly handler: BulkHandler;
	#definition: Registration;
	#pendingRuns = new Set<JobRun>(); // neither joined nor ended
	#joined = new Map<JobRun, JoinedJob>();
	#context = new AsyncResource('jobq'); // that of the worker

	constructor(definition: Registration, first: JobRun, findDefinition: FindDefinition) {
		this.#definition = definition;
		this.handler = definition.handler.bulk!;
		this.capacity = mustRunAlone(first) ? 1 : this.handler.size;
		this.add(first, findDefinition);
	}

	get runs() {
		return this.leases.flat();
	}

	accepts(run: JobRun, findDefinition: FindDefinition): boolean {
		return this.capacity > 0 && !mustRunAlone(run) && findDefinition(run) === this.#definition;
	}

	// Adds a job, and those that follow it in the lease of its group.
	add(first: JobRun, findDefinition: FindDefinition): void {
		const lease = [first];
		this.capacity--;
		for (
			let run = first.nextInGroup;
			run && this.accepts(run, findDefinition);
			run = run.nextInGroup
		) {
			lease.push(run);
			this.capacity--;
		}
		this.leases.push(lease);
	}

	// Ends the gathering. Each lease ends before its first job that must not start. Returns the
	// first jobs of the leases of which nothing is left.
	close(mayStart: (run: JobRun) => boolean): JobRun[] {
		const truncate = (lease: JobRun[], n: number) => (n < 0 ? lease : lease.slice(0, n));
		const heads = this.leases.map(([first]) => first);
		this.leases = this.leases
			.map((lease) => truncate(lease, lease.map(mayStart).indexOf(false)))
			.filter((lease) => lease.length > 0);
		this.#pendingRuns = new Set(this.runs);
		this.size = this.#pendingRuns.size;
		for (const run of this.#pendingRuns) run.chunk = this;
		return heads.filter((run) => !run.chunk);
	}

	join(run: JobRun, payload: unknown, job: Job): Promise<unknown> {
		return new Promise((resolve) => {
			this.#joined.set(run, { payload, job, resolve });
			this.markArrived(run);
		});
	}

	// Notes that a job has joined, or has ended before that. The last one makes the call.
	markArrived(run: JobRun): void {
		if (!this.#pendingRuns.delete(run) || this.#pendingRuns.size > 0) return;
		const joined: JoinedJob[] = [];
		for (const lease of this.leases) {
			let predecessorsJoined = true; // a job does not run before an earlier one of its group
			for (const entry of lease.map((member) => this.#joined.get(member))) {
				predecessorsJoined &&= entry !== undefined;
				if (predecessorsJoined && entry) joined.push(entry);
				else
					entry?.resolve(
						Promise.reject(new LeaseEnded('an earlier job in the same group failed')),
					);
			}
		}
		if (joined.length === 0) return;
		const payloads = joined.map((entry) => entry.payload);
		const jobs = joined.map((entry) => entry.job);
		const call = async () => resolveResult(this.handler.run(payloads, jobs));
		const outcomes = this.#context.runInAsyncScope(call);
		for (const [n, entry] of joined.entries()) {
			entry.resolve(outcomes.then((results) => outcomeAt(results, n, joined.length)));
		}
	}
}
