// A claimed job: the public object that handlers receive, and the worker's private state.
'use strict';

const { HAS_STEP, AWAIT, runMany } = require('./children');
const { apart } = require('./context');
const { RawPayload } = require('./dequeue');
const json = require('./json');
const { MAX_MEMORY } = require('./limits');
const { NoteBuffer, lineText, checkCost } = require('./notes');
const { LeaseEnded } = require('./outcomes');
const { runStep, onceByName } = require('./step-names');
const { storeStep } = require('./step-result');
const { suspendArguments, suspend } = require('./waits');

// What the worker keeps for each claimed job.
class Run {
	#payload;

	// The row is a job as jobq._dequeue_any() returns it. Its times are milliseconds from taken.
	constructor(row, taken) {
		this.id = row[0];
		this.token = row[1];
		this.name = row[2];
		this.#payload = row[3];
		this.attempt = row[4];
		this.maxAttempts = row[5];
		this.lease = row[6];
		this.deadline = taken + (row[7] ?? Infinity);
		// The jobs of a group lease share the deadline. Later, this one would lack too much time.
		this.followBy = row[7] ? taken + Math.min(row[7] / 10, 1000) : Infinity;
		this.queueName = row[8];
		this.groupKey = row[9];
		this.headers = row[10];
		this.steps = row[11];
		this.priority = row[12];
		this.enqueuedAt = row[13]; // microseconds since 1970
		this.stepError = null; // set if a step ran, but its result can never be stored
		this.queue = null; // its Slots, whose name can be a pattern
		this.expires = taken + this.lease; // by the clock of this process
		this.started = 0;
		this.next = null; // the next job of the same group lease
		this.follows = false; // it is not the first job of its group lease
		this.reason = null; // why the handler was asked to stop
		this.presumedLost = false; // only the local lease timer has aborted the handler
		this.abortedAt = Infinity;
		this.over = false; // nothing that the handler still does counts
		this.ended = false; // the handler has returned
		this.draining = false;
		this.locked = false; // by the handler's transaction: calls of the worker would wait for it
		this.onUnlocked = null;
		this.ending = false; // that transaction ends the job, so even progress would wait
		this.notes = null; // a NoteBuffer, once the handler needs one
		this.holdsBack = null; // after its timeout, the id of the group's next job
		this.chunk = null;
		this.controller = null;
		this.timer = null;
	}

	get payload() {
		if (this.#payload instanceof RawPayload) this.#payload = json.parse(this.#payload.text);
		return this.#payload;
	}

	set payload(value) {
		this.#payload = value;
	}

	toString() {
		return `job ${this.id} (${this.name})`;
	}

	// The milliseconds until the lease or the timeout ends.
	timeLeft() {
		return Math.min(this.expires, this.deadline) - performance.now();
	}

	// Asks the handler to stop.
	abort(reason) {
		if (this.reason !== null && !this.presumedLost) return;
		this.presumedLost = false;
		this.reason = reason;
		this.abortedAt = performance.now();
		if (this.controller) apart(() => this.controller.abort(reason));
	}

	// Aborts the handler because the lease could not be renewed in time. The lease may still be
	// valid, as it is after a server restart, so heartbeats continue and the outcome is still sent.
	presumeLost() {
		this.abort('lost');
		this.presumedLost = true;
	}
}

// What a handler gets as its second argument.
class Job {
	#run;
	#results;
	#maxMemory;

	constructor(run, results, maxMemory) {
		this.#maxMemory = maxMemory;
		this.#run = run;
		this.#results = results;
		this.id = run.id;
		this.name = run.name;
		this.queue = run.queueName;
		this.attempt = run.attempt;
		this.maxAttempts = run.maxAttempts;
		this.groupKey = run.groupKey;
		this.headers = run.headers;
	}

	get [MAX_MEMORY]() {
		return this.#maxMemory;
	}

	get priority() {
		return this.#run.priority;
	}

	get enqueuedAt() {
		return new Date(Math.floor(this.#run.enqueuedAt / 1000));
	}

	get payload() {
		return this.#run.payload;
	}

	// A middleware can replace the payload before the handler gets it.
	set payload(value) {
		this.#run.payload = value;
	}

	// The fencing token of the lease, for jobq.fence() and jobq.assert_lease().
	get token() {
		return this.#run.token;
	}

	get signal() {
		const run = this.#run;
		if (run.controller === null) {
			run.controller = new AbortController();
			if (run.reason !== null) run.controller.abort(run.reason);
		}
		return run.controller.signal;
	}

	progress(value) {
		this.#note((notes) => {
			notes.progress = { value };
		});
	}

	log(...values) {
		const text = lineText(values);
		this.#note((notes) => notes.addLine(text));
	}

	setCost(cost) {
		checkCost(cost);
		this.#note((notes) => {
			notes.cost = cost;
		});
	}

	#note(change) {
		const run = this.#run;
		if (run.over || run.ended) return;
		change((run.notes ??= new NoteBuffer(run)));
		this.#results.noted(run);
	}

	#call(action, columns) {
		return this.#results.call({ action, run: this.#run, ...columns });
	}

	// Runs the function once, and stores what it has returned. Later attempts get that without
	// running it.
	async step(name, run) {
		return onceByName(this, name, (full) => this.#step(full, run));
	}

	async #step(name, run) {
		if (this[HAS_STEP](name)) return this.#run.steps[name];
		const result = await runStep(this, name, run);
		const store = (value) => this.#call('step', { name, value });
		return storeStep(this.#run, name, result, store);
	}

	// Every step starts with this call, including steps in a child process.
	[HAS_STEP](name) {
		if (this.#run.stepError) throw this.#run.stepError;
		return Object.hasOwn(this.#run.steps ?? {}, name);
	}

	// Returns the payload of the next signal, or null at the timeout. While there is neither, it
	// ends the handler. With anyOf, it returns { name, payload } of the first of these signals.
	async suspend(name, options) {
		return suspend(this, name, options, async (...wait) => {
			const { status, payload } = await this.#wait('suspend', suspendArguments(...wait));
			if (status === 'timeout') return null;
			const sent = json.parse(payload);
			return { name: sent.name, payload: sent.payload ?? true };
		});
	}

	async run(step, child, payload, options) {
		return (await runMany(this, step, child, [payload], options))[0];
	}

	async runMany(step, child, payloads, options) {
		return runMany(this, step, child, payloads, options);
	}

	async [AWAIT](step, jobs, queue) {
		const send = () => this.#wait('await', { name: step, jobs, queue });
		let response = await send();
		if (response.status === null) {
			await this.#call('createQueue', { queue });
			response = await send();
		}
		return response.status === null ? [] : json.parse(response.payload);
	}

	// Like #call(), but for an operation that can suspend the job. Throws LeaseEnded if it does.
	async #wait(action, columns) {
		if (this.#run.chunk) throw new TypeError('a job of a chunk cannot wait');
		if (this.#run.stepError) throw this.#run.stepError; // resuming would repeat the step
		const response = await this.#call(action, columns);
		if (response.status !== 'suspended' && response.status !== 'cancelled') return response;
		this.#results.suspended(this.#run);
		throw new LeaseEnded(response.status);
	}
}

module.exports = { Run, Job };
