// Runs bulk handlers, which process a chunk of jobs in one call.
//
// Each job passes through middleware and payload parsing separately, and then waits in join(). Once
// every job has arrived or failed, the handler is called, and each job receives its own result. The
// handler does not inherit any job's async context.
'use strict';

const { AsyncResource } = require('async_hooks');
const { finished } = require('./finished');
const { LeaseEnded } = require('./outcomes');
const { isError } = require('./values');

// A bad payload fails its whole chunk, and must not delay the others for long, or kill them.
const runsAlone = (run) => run.attempt === 3 || (run.attempt > 1 && run.attempt >= run.maxAttempts);

// Returns the result of one job, or throws its error.
function partOf(answer, position, count) {
	if (answer === undefined) return undefined;
	if (!Array.isArray(answer) || answer.length !== count) {
		throw new TypeError(`the handler of a chunk must return nothing, or ${count} outcomes`);
	}
	const part = answer[position];
	if (isError(part) || typeof part?.stack === 'string') throw part;
	return part;
}

// The handler of one job that is a chunk by itself, as in the helpers for tests.
function alone(many) {
	return async (payload, job) => partOf(await finished(many([payload], [job])), 0, 1);
}

// The jobs that share one slot.
class Chunk {
	leases = []; // arrays of jobs: those of one group lease, or a single one
	ends = new Map(); // how the jobs have ended, as [failed, value]
	timer = null; // ends the gathering
	size = 0;
	#definition;
	#awaited = new Set(); // neither joined nor ended
	#joined = new Map();
	#context = new AsyncResource('jobq'); // that of the worker

	constructor(definition, first, definitionOf) {
		this.#definition = definition;
		this.room = runsAlone(first) ? 1 : definition.handler.many.size;
		this.add(first, definitionOf);
	}

	get runs() {
		return this.leases.flat();
	}

	takes(run, definitionOf) {
		return this.room > 0 && !runsAlone(run) && definitionOf(run) === this.#definition;
	}

	// Adds a job, and those that follow it in the lease of its group.
	add(first, definitionOf) {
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
	close(mayStart) {
		const upTo = (lease, n) => (n < 0 ? lease : lease.slice(0, n));
		const heads = this.leases.map(([first]) => first);
		this.leases = this.leases
			.map((lease) => upTo(lease, lease.map(mayStart).indexOf(false)))
			.filter((lease) => lease.length > 0);
		this.#awaited = new Set(this.runs);
		this.size = this.#awaited.size;
		for (const run of this.#awaited) run.chunk = this;
		return heads.filter((run) => !run.chunk);
	}

	join(run, payload, job) {
		return new Promise((resolve) => {
			this.#joined.set(run, { payload, job, resolve });
			this.hasArrived(run);
		});
	}

	// Notes that a job has joined, or has ended before that. The last one makes the call.
	hasArrived(run) {
		if (!this.#awaited.delete(run) || this.#awaited.size > 0) return;
		const joined = [];
		for (const lease of this.leases) {
			let inOrder = true; // a job does not run before an earlier one of its group
			for (const one of lease.map((member) => this.#joined.get(member))) {
				inOrder &&= one !== undefined;
				if (inOrder) joined.push(one);
				else one?.resolve(Promise.reject(new LeaseEnded('an earlier job has failed')));
			}
		}
		if (joined.length === 0) return;
		const column = (name) => joined.map((one) => one[name]);
		const { many } = this.#definition.handler;
		const call = async () => finished(many.run(column('payload'), column('job')));
		const answer = this.#context.runInAsyncScope(call);
		for (const [n, one] of joined.entries()) {
			one.resolve(answer.then((all) => partOf(all, n, joined.length)));
		}
	}
}

module.exports = { Chunk, alone };
