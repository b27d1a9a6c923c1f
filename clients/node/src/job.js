// A claimed job: the public object that handlers receive, and the worker's private state.
'use strict';

const { HAS_STEP, AWAIT, runMany } = require('./children');
const { apart } = require('./context');
const json = require('./json');
const { lineText, addLine, checkCost } = require('./notes');
const { LeaseEnded } = require('./outcomes');
const { runStep, onceByName } = require('./step-names');
const { storeStep } = require('./step-result');
const { suspendArguments, suspend } = require('./waits');

const STEP = `SELECT jobq.step($1::text::bigint, $2::text::bigint, $3::text,
	$4::text::jsonb)::text AS status`;
const SUSPEND = `SELECT status, payload::text
	FROM jobq.suspend($1::text::bigint, $2::text::bigint, $3::text,
		timeout => $4::text::interval, run_at => $5::text::timestamptz,
		any_of => $6::text::text[])`;
// The status is null if the queue of the children has to be created first.
const CHILDREN = `SELECT * FROM (
	SELECT min(status) AS status, json_agg(json_build_object('id', job_id::text, 'state', state,
		'result', result, 'error', error) ORDER BY n)::text AS payload
	FROM jobq.await($1::text::bigint, $2::text::bigint,
			jobq.spawn($1::text::bigint, $2::text::bigint, $3::text, $4::text::jsonb))
		WITH ORDINALITY a (status, job_id, state, result, error, n)
	WHERE NOT jobq._can_create_queue($5::text)) children`;
const CREATE_QUEUE = `SELECT jobq.create_queue($3::text, on_conflict => 'keep')::text AS status
	FROM (VALUES ($1::text, $2::text)) unused`;

// What the worker keeps for each claimed job.
class Run {
	// The row is a job as jobq._dequeue_any() returns it. Its times are milliseconds from taken.
	constructor(row, taken) {
		this.id = row[0];
		this.token = row[1];
		this.name = row[2];
		this.payload = row[3];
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
		this.previous = null;
		this.reason = null; // why the handler was asked to stop
		this.abortedAt = Infinity;
		this.over = false; // nothing that the handler still does counts
		this.ended = false; // the handler has returned
		this.draining = false;
		this.locked = false; // by the handler's transaction: calls of the worker would wait for it
		this.onUnlocked = null;
		this.ending = false; // that transaction ends the job, so even progress would wait
		this.progressing = null; // the latest call that stores its progress
		this.lines = null; // JSON texts for its log that have not been sent
		this.cost = null;
		this.notesPostponed = false; // its lines and its cost have met a lock
		this.seq = 0; // of the latest call with lines
		this.holdsBack = null; // after its timeout, the id of the group's next job
		this.chunk = null;
		this.controller = null;
		this.timer = null;
		this.isSettled = false;
		this.onSettled = null;
	}

	toString() {
		return `job ${this.id} (${this.name})`;
	}

	// The milliseconds until the lease or the timeout ends.
	timeLeft() {
		return Math.min(this.expires, this.deadline) - performance.now();
	}

	// Returns when the server knows how the job has ended. Jobs of one group lease have to end in
	// their order.
	async settled() {
		if (!this.isSettled) {
			await new Promise((resolve) => {
				this.onSettled = resolve;
			});
		}
	}

	settle() {
		this.isSettled = true;
		this.onSettled?.();
	}

	// Asks the handler to stop.
	abort(reason) {
		if (this.reason !== null) return;
		this.reason = reason;
		this.abortedAt = performance.now();
		if (this.controller) apart(() => this.controller.abort(reason));
	}
}

// What a handler gets as its second argument.
class Job {
	#run;
	#results;

	constructor(run, results) {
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
		this.#results.progress(this.#run, value);
	}

	log(...values) {
		const run = this.#run;
		const text = lineText(values);
		if (run.over || run.ended) return;
		addLine(run, text);
		this.#results.noted(run);
	}

	setCost(cost) {
		checkCost(cost);
		if (this.#run.over || this.#run.ended) return;
		this.#run.cost = cost;
		this.#results.noted(this.#run);
	}

	// Runs the function once, and stores what it has returned. Later attempts get that without
	// running it.
	async step(name, run) {
		return onceByName(this, name, (full) => this.#step(full, run));
	}

	async #step(name, run) {
		if (this[HAS_STEP](name)) return this.#run.steps[name];
		const result = await runStep(this, name, run);
		const store = (text) => this.#results.call(this.#run, STEP, [name, text]);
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
			const [status, answer] = await this.#wait(SUSPEND, suspendArguments(...wait));
			if (status === 'timeout') return null;
			const sent = json.parse(answer);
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
		const send = () => this.#wait(CHILDREN, [step, jobs, queue]);
		let [status, children] = await send();
		if (status === null) {
			await this.#results.call(this.#run, CREATE_QUEUE, [queue]);
			[status, children] = await send();
		}
		return status === null ? [] : json.parse(children);
	}

	// Runs a statement that can suspend the job, and returns its row. Ends the handler if it has.
	async #wait(text, values) {
		if (this.#run.chunk) throw new TypeError('a job of a chunk cannot wait');
		await this.#run.previous?.settled();
		if (this.#run.stepError) throw this.#run.stepError; // resuming would repeat the step
		const [row] = await this.#results.call(this.#run, text, values);
		if (row[0] !== 'suspended' && row[0] !== 'cancelled') return row;
		this.#results.suspended(this.#run);
		throw new LeaseEnded(row[0]);
	}
}

module.exports = { Run, Job };
