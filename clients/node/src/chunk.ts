// Runs bulk handlers, which process a chunk of jobs in one call.
//
// Each job passes through middleware and payload parsing separately, and then waits in join(). Once
// every job has arrived or failed, the handler is called, and each job receives its own result. The
// handler does not inherit any job's async context.

import { AsyncResource } from 'async_hooks';
import { finished } from './finished';
import type { BulkFunction, BulkHandler, HandlerFunction, Registration } from './handlers';
import type { Job } from './job';
import { LeaseEnded } from './outcomes';
import type { Run } from './run';
import type { MaybeObject } from './types';
import { isError } from './values';

type FindDefinition = (run: Run) => Registration | undefined;

// A job that is waiting in join().
interface JoinedJob {
	payload: unknown;
	job: Job;
	resolve: (result: Promise<unknown>) => void;
}

// A bad payload fails its whole chunk, and must not delay the others for long, or kill them.
const runsAlone = (run: Run) =>
	run.attempt === 3 || (run.attempt > 1 && run.attempt >= run.maxAttempts);

// Returns the result of one job, or throws its error.
function partOf(answer: unknown, position: number, count: number): unknown {
	if (answer === undefined) return undefined;
	if (!Array.isArray(answer) || answer.length !== count) {
		throw new TypeError(
			`a bulk handler must return nothing or an array of ${count} outcomes, one per job`,
		);
	}
	const part = answer[position] as MaybeObject;
	if (isError(part) || typeof part?.stack === 'string') throw part;
	return part;
}

// The handler of one job that is a chunk by itself, as in the helpers for tests.
export function alone(many: BulkFunction): HandlerFunction {
	return async (payload, job) => partOf(await finished(many([payload], [job])), 0, 1);
}

// The jobs that share one slot.
export class Chunk {
	leases: Run[][] = []; // arrays of jobs: those of one group lease, or a single one
	ends = new Map<Run, [failed: boolean, value: unknown]>(); // how the jobs have ended
	timer?: NodeJS.Timeout; // ends the gathering
	size = 0;
	room: number;
	readonly handler: BulkHandler;
	#definition: Registration;
	#awaited = new Set<Run>(); // neither joined nor ended
	#joined = new Map<Run, JoinedJob>();
	#context = new AsyncResource('jobq'); // that of the worker

	constructor(definition: Registration, first: Run, definitionOf: FindDefinition) {
		this.#definition = definition;
		this.handler = definition.handler.many!;
		this.room = runsAlone(first) ? 1 : this.handler.size;
		this.add(first, definitionOf);
	}

	get runs() {
		return this.leases.flat();
	}

	takes(run: Run, definitionOf: FindDefinition): boolean {
		return this.room > 0 && !runsAlone(run) && definitionOf(run) === this.#definition;
	}

	// Adds a job, and those that follow it in the lease of its group.
	add(first: Run, definitionOf: FindDefinition): void {
		const lease = [first];
		this.room--;
		for (let run = first.next; run && this.takes(run, definitionOf); run = run.next) {
			lease.push(run);
			this.room--;
		}
		this.leases.push(lease);
	}

	// Ends the gathering. Each lease ends before its first job that must not start. Returns the
	// first jobs of the leases of which nothing is left.
	close(mayStart: (run: Run) => boolean): Run[] {
		const upTo = (lease: Run[], n: number) => (n < 0 ? lease : lease.slice(0, n));
		const heads = this.leases.map(([first]) => first);
		this.leases = this.leases
			.map((lease) => upTo(lease, lease.map(mayStart).indexOf(false)))
			.filter((lease) => lease.length > 0);
		this.#awaited = new Set(this.runs);
		this.size = this.#awaited.size;
		for (const run of this.#awaited) run.chunk = this;
		return heads.filter((run) => !run.chunk);
	}

	join(run: Run, payload: unknown, job: Job): Promise<unknown> {
		return new Promise((resolve) => {
			this.#joined.set(run, { payload, job, resolve });
			this.hasArrived(run);
		});
	}

	// Notes that a job has joined, or has ended before that. The last one makes the call.
	hasArrived(run: Run): void {
		if (!this.#awaited.delete(run) || this.#awaited.size > 0) return;
		const joined: JoinedJob[] = [];
		for (const lease of this.leases) {
			let inOrder = true; // a job does not run before an earlier one of its group
			for (const one of lease.map((member) => this.#joined.get(member))) {
				inOrder &&= one !== undefined;
				if (inOrder && one) joined.push(one);
				else
					one?.resolve(
						Promise.reject(new LeaseEnded('an earlier job in the same group failed')),
					);
			}
		}
		if (joined.length === 0) return;
		const payloads = joined.map((one) => one.payload);
		const jobs = joined.map((one) => one.job);
		const call = async () => finished(this.handler.run(payloads, jobs));
		const answer = this.#context.runInAsyncScope(call);
		for (const [n, one] of joined.entries()) {
			one.resolve(answer.then((all) => partOf(all, n, joined.length)));
		}
	}
}
