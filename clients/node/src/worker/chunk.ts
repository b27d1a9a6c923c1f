// Runs bulk handlers, which process a chunk of jobs in one call.
//
// Each job passes through middleware and payload parsing separately, and then waits in join(). Once
// every job has arrived or failed, the handler is called, and each job receives its own result. The
// handler does not inherit any job's async context.

import { AsyncResource } from 'async_hooks';
import type { MaybeObject } from '../db/types';
import { isError } from '../db/values';
import type { BulkFunction, BulkHandler, HandlerFunction, Registration } from '../job/handlers';
import type { Job } from '../job/job';
import type { Lifecycle } from '../job/lifecycle';
import { LeaseEnded } from '../job/outcomes';
import { resolveResult } from '../job/resolve-result';

// What a chunk needs to know about a claimed job. JobRun implements it.
export interface ChunkMember extends Pick<Lifecycle, 'end' | 'scopes'> {
	readonly attempt: number;
	readonly maxAttempts: number;
	readonly nextInGroup: this | null;
	chunk: object | null;
}

type FindDefinition<Run> = (run: Run) => Registration | undefined;

// A job that is waiting in join().
interface JoinedJob {
	payload: unknown;
	job: Job;
	resolve: (result: Promise<unknown>) => void;
}

// One bad payload can fail its whole chunk. Run a retried job by itself on its third and final
// attempts, so that a poison job can't keep delaying the others or exhaust their attempts.
const mustRunAlone = (run: ChunkMember) =>
	run.attempt === 3 || (run.attempt > 1 && run.attempt >= run.maxAttempts);

// Returns the value of an element from Promise.allSettled(), or throws its reason. Anything else is
// returned unchanged.
function unwrapSettled(outcome: MaybeObject): unknown {
	if (outcome?.status !== 'fulfilled' && outcome?.status !== 'rejected') return outcome;
	const field = outcome.status === 'fulfilled' ? 'value' : 'reason';
	if (!(field in outcome) || Object.keys(outcome).length !== 2) return outcome;
	if (field === 'reason') throw outcome.reason;
	return outcome.value;
}

// Picks one job's outcome from a bulk handler's return value, and throws it if it is an error.
function outcomeAt(outcomes: unknown, position: number, count: number): unknown {
	if (outcomes === undefined) return undefined;
	if (!Array.isArray(outcomes) || outcomes.length !== count) {
		throw new TypeError(
			`a bulk handler must return nothing or an array of ${count} outcomes, one per job`,
		);
	}
	const outcome = unwrapSettled(outcomes[position] as MaybeObject) as MaybeObject;
	if (isError(outcome) || typeof outcome?.stack === 'string') throw outcome;
	return outcome;
}

// Wraps a bulk handler so that it can be called with a single job, as the test helpers do.
export function toSingleHandler(bulkHandler: BulkFunction): HandlerFunction {
	return async (payload, job) =>
		outcomeAt(await resolveResult(bulkHandler([payload], [job])), 0, 1);
}

// The jobs for one call to a bulk handler. Together, they occupy a single slot.
export class JobChunk<Run extends ChunkMember> {
	leases: Run[][] = []; // jobs grouped by lease; only a group lease has more than one job
	outcomes = new Map<Run, [failed: boolean, value: unknown]>(); // outcomes collected so far
	timer?: NodeJS.Timeout; // fires when we should stop waiting for more jobs
	size = 0;
	capacity: number;
	readonly handler: BulkHandler;
	#definition: Registration;
	#pendingRuns = new Set<Run>(); // jobs that have not yet joined or failed
	#joined = new Map<Run, JoinedJob>();
	#context = new AsyncResource('jobq'); // the worker's async context

	constructor(definition: Registration, first: Run, findDefinition: FindDefinition<Run>) {
		this.#definition = definition;
		this.handler = definition.handler.bulk!;
		this.capacity = mustRunAlone(first) ? 1 : this.handler.size;
		this.add(first, findDefinition);
	}

	get runs() {
		return this.leases.flat();
	}

	accepts(run: Run, findDefinition: FindDefinition<Run>): boolean {
		return this.capacity > 0 && !mustRunAlone(run) && findDefinition(run) === this.#definition;
	}

	// Adds a job, plus as many of the following jobs in its group lease as the chunk accepts.
	add(first: Run, findDefinition: FindDefinition<Run>): void {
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

	// Finalizes the chunk, truncating each lease at the first job that mayStart() rejects. Returns
	// the first job of every lease that was dropped entirely.
	close(mayStart: (run: Run) => boolean): Run[] {
		const truncate = (lease: Run[], n: number) => (n < 0 ? lease : lease.slice(0, n));
		const heads = this.leases.map(([first]) => first);
		this.leases = this.leases
			.map((lease) => truncate(lease, lease.map(mayStart).indexOf(false)))
			.filter((lease) => lease.length > 0);
		this.#pendingRuns = new Set(this.runs);
		this.size = this.#pendingRuns.size;
		for (const run of this.#pendingRuns) run.chunk = this;
		return heads.filter((run) => !run.chunk);
	}

	join(run: Run, payload: unknown, job: Job): Promise<unknown> {
		return new Promise((resolve) => {
			this.#joined.set(run, { payload, job, resolve });
			this.markArrived(run);
		});
	}

	// Records that a job has reached join() or has failed on the way. Calls the bulk handler once
	// all jobs are accounted for.
	markArrived(run: Run): void {
		if (!this.#pendingRuns.delete(run) || this.#pendingRuns.size > 0) return;
		const joined: JoinedJob[] = [];
		for (const lease of this.leases) {
			let predecessorsJoined = true; // a job must not overtake earlier jobs in its group
			for (const member of lease) {
				const entry = this.#joined.get(member);
				predecessorsJoined &&= entry !== undefined;
				if (entry === undefined) continue;
				if (predecessorsJoined) joined.push(entry);
				else {
					member.end('released');
					entry.resolve(Promise.reject(new LeaseEnded('released')));
				}
			}
		}
		if (joined.length === 0) return;
		const payloads = joined.map((entry) => entry.payload);
		const jobs = joined.map((entry) => entry.job);
		const call = async () => {
			const results = await resolveResult(this.handler.run(payloads, jobs));
			// At shutdown, one job's signal can cut short the work of all.
			const { runs } = this;
			if (runs.some((member) => member.scopes.handlerUsedSignal))
				for (const member of runs) member.scopes.handlerUsedSignal = true;
			return results;
		};
		const outcomes = this.#context.runInAsyncScope(call);
		for (const [n, entry] of joined.entries()) {
			entry.resolve(outcomes.then((results) => outcomeAt(results, n, joined.length)));
		}
	}
}
