// One job that the worker has claimed: what its handler sees of it, and what the worker knows about
// it.
'use strict';

const { finished } = require('./finished');
const json = require('./json');
const { LeaseEnded, interval } = require('./outcomes');

const STEP = `SELECT jobq.step($1::text::bigint, $2::text::bigint, $3::text,
	$4::text::jsonb)::text AS status`;
const SUSPEND = `SELECT status, payload::text
	FROM jobq.suspend($1::text::bigint, $2::text::bigint, $3::text,
		timeout => $4::text::interval, run_at => $5::text::timestamptz)`;

// What the worker keeps for each claimed job.
class Run {
	constructor([id, token, name, payload, attempt, maxAttempts, lease, left, extra = {}], now) {
		this.id = id;
		this.token = token;
		this.queue = null; // its Slots
		this.name = name;
		this.payload = payload;
		this.attempt = attempt;
		this.maxAttempts = maxAttempts;
		this.extra = extra; // what only some jobs have
		this.groupKey = extra.groupKey ?? null;
		this.lease = lease;
		this.deadline = now + (left ?? Infinity);
		this.expires = now + this.lease; // by the clock of this process
		this.next = null; // the next job of the same group lease
		this.previous = null;
		this.reason = null; // why the handler was asked to stop
		this.abortedAt = Infinity;
		this.over = false; // nothing that the handler still does counts
		this.ended = false; // the handler has returned
		this.draining = false;
		this.locked = false; // by the handler's transaction: calls of the worker would wait for it
		this.onUnlocked = null;
		this.progressing = null; // the latest call that stores its progress
		this.controller = null;
		this.timer = null;
		this.isSettled = false;
		this.onSettled = null;
	}

	// The name of its Slots can be a pattern.
	get queueName() {
		return this.extra.queue ?? this.queue.name;
	}

	toString() {
		return `job ${this.id} (${this.name})`;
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
		if (this.controller) this.controller.abort(reason);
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
		this.headers = run.extra.headers ?? null;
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

	// Runs the function once, and stores what it has returned. Later attempts get that without
	// running it.
	async step(name, run) {
		const done = this.#run.extra.steps;
		if (done && Object.hasOwn(done, name)) return done[name];
		const result = await finished(run());
		const text = json.stringify(result === undefined ? null : result);
		await this.#results.call(this.#run, STEP, [name, text]);
		return json.parse(text);
	}

	// Returns the payload of the signal, or null at the timeout. While there is neither, it ends
	// the handler.
	async suspend(name, { timeout = null, runAt = null } = {}) {
		await this.#run.previous?.settled();
		const until = runAt instanceof Date ? runAt.toISOString() : runAt;
		const [[status, payload]] = await this.#results.call(this.#run, SUSPEND, [
			name,
			interval(timeout),
			until,
		]);
		if (status === 'signal') return payload === null ? true : json.parse(payload);
		if (status === 'timeout') return null;
		this.#results.suspended(this.#run);
		throw new LeaseEnded(status);
	}
}

module.exports = { Run, Job };
