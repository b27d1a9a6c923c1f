// Runs the handlers of the claimed jobs, each in a slot of its queue, and reports how they end.
'use strict';

const { AsyncResource } = require('async_hooks');
const { Job } = require('./job');
const { runInTransaction } = require('./transaction');
const { traced } = require('./tracing');
const { Snooze, Discard, RetryIn, errorText } = require('./outcomes');

const FEW = 16; // so few jobs start before the next claim is sent
const STUCK = 200; // claimed jobs are released if no slot has become free within this time
const FIRST_RELEASE = 5000;
const LONGEST_RELEASE = 300000;
const LONGEST_TIMER = 2 ** 31 - 1;
const COMMITTED = Symbol('the transaction of the handler has completed the job');

class Runner {
	running = new Set();
	unknown = new Map(); // names without a handler: for how long their jobs are released
	lost = 0;
	stopping = false;
	#definitions;
	#log;
	#filling = false;

	constructor(definitions, log) {
		this.#definitions = definitions;
		this.#log = log;
	}

	connect(claims, results) {
		this.claims = claims;
		this.results = results;
	}

	// Jobs have been claimed. Of the jobs of one group lease, these are the first.
	receive(runs, size, now) {
		const queues = new Set();
		for (const run of runs) {
			run.queue.add(run, size, now);
			queues.add(run.queue);
		}
		const start = () => {
			if (this.stopping) this.releaseWaiting(queues);
			else for (const slots of queues) this.#fill(slots);
		};
		// With more jobs, the server shall work on the next claim meanwhile.
		if (runs.length <= FEW) start();
		else setImmediate(start);
	}

	// Starts jobs in all free slots. A handler that ends at once does not call this again from
	// within.
	#fill(slots) {
		if (this.#filling) return;
		this.#filling = true;
		const now = performance.now();
		for (let run = slots.take(now); run; run = slots.take(now)) this.#start(run);
		this.#filling = false;
		this.claims.changed();
	}

	#start(run) {
		if (run.over) {
			this.#leave(run, false);
			return;
		}
		const definition = this.#definitions.get(run.name);
		if (run.reason === 'cancelled' || !definition) {
			if (definition) this.results.fail(run, 'cancelled');
			else {
				this.results.release(
					run,
					`${this.#unknownPause(run)} ms`,
					`the worker has no handler for "${run.name}"`,
				);
			}
			this.#leave(run, false);
			return;
		}
		run.started = performance.now();
		this.running.add(run);
		let result;
		try {
			// What the handler puts into an AsyncLocalStorage stays with its job.
			result = new AsyncResource('jobq').runInAsyncScope(this.#call, this, run, definition);
			if (typeof result?.then === 'function') result = Promise.resolve(result);
		} catch (error) {
			this.#end(run, true, error);
			return;
		}
		if (result instanceof Promise) {
			this.#limitTime(run);
			result.then(
				(value) => this.#end(run, false, value),
				(error) => this.#end(run, true, error),
			);
		} else this.#end(run, false, result);
	}

	#call(run, { parse, handler }) {
		const job = new Job(run, this.results);
		const value = parse ? parse(run.payload) : run.payload;
		if (!handler.tx) return traced(job, () => handler.run(value, job));
		return traced(job, async () => {
			await run.previous?.settled();
			await runInTransaction(handler.tx, run, this.results, (tx, transaction) =>
				handler.run(value, new Job(run, transaction), tx),
			);
			return COMMITTED;
		});
	}

	// The attempt has failed when its time is over, whatever the handler does.
	#limitTime(run) {
		const left = Math.max(run.deadline - performance.now(), 0);
		if (left > LONGEST_TIMER) return;
		run.timer = setTimeout(() => {
			if (run.over) return;
			run.abort('timeout');
			run.over = true;
			const fail = () => this.results.fail(run, 'timed out');
			if (run.locked) run.onUnlocked = fail;
			else fail();
		}, left);
	}

	#end(run, failed, value) {
		const now = performance.now();
		clearTimeout(run.timer);
		this.running.delete(run);
		run.queue.count(now, now - run.started);
		if (value === COMMITTED) this.settled(run);
		else if (run.over) this.claims.claimed.delete(run);
		else if (failed) this.#report(run, value);
		else this.results.complete(run, value);
		this.#leave(run, !failed && (!run.over || value === COMMITTED));
	}

	#report(run, error) {
		if (error instanceof Snooze) {
			this.results.release(run, error.delay, error.message);
		} else if (run.reason === 'cancelled') {
			this.results.fail(run, 'cancelled');
		} else if (run.reason === 'stop') {
			this.results.release(run, '0', 'the worker has stopped');
		} else {
			const text = errorText(error);
			this.#log(`${run} has failed in attempt ${run.attempt} of ${run.maxAttempts}: ${text}`);
			this.results.fail(run, text, {
				retryIn: error instanceof RetryIn ? error.delay : null,
				retry: !(error instanceof Discard),
			});
		}
	}

	// The slot goes to the next job of the same group lease, or becomes free.
	#leave(run, completed) {
		run.ended = true;
		if (run.next) {
			if (completed && !run.draining && !this.stopping) {
				this.#start(run.next);
				return;
			}
			this.#release(run.next);
		}
		run.queue.busy--;
		this.#fill(run.queue);
	}

	// The server knows how the job has ended.
	settled(run) {
		this.claims.claimed.delete(run);
		run.settle();
		if (this.stopping) this.claims.changed();
	}

	// Another worker has the job, or can have it. Nothing that its handler still does counts.
	lose(run) {
		this.claims.claimed.delete(run);
		if (run.over) return;
		this.lost++;
		this.#log(`${run}: the lease is lost`);
		// If its time is over, the server has only noticed it first.
		run.abort(performance.now() >= run.deadline ? 'timeout' : 'lost');
		run.over = true;
	}

	// Jobs of a name that no handler is for wait for another worker, perhaps one of a newer
	// version.
	#unknownPause(run) {
		const now = performance.now();
		const seen = this.unknown.get(run.name) ?? { pause: FIRST_RELEASE / 2, until: 0 };
		if (now >= seen.until) {
			seen.pause = Math.min(seen.pause * 2, LONGEST_RELEASE);
			seen.until = now + seen.pause;
			this.unknown.set(run.name, seen);
			const which = run.name === null ? 'without a name' : `of the name "${run.name}"`;
			this.#log(
				`no handler for jobs ${which}; they go back to queue "${run.queue.name}" ` +
					`for ${seen.pause / 1000} s`,
			);
		}
		return seen.pause;
	}

	// Releases a job that has not started. The later jobs of its group lease go back with it. If
	// the job before them has failed, they have gone back already, and the release changes nothing.
	#release(run) {
		run.ended = true;
		run.over = true;
		this.results.release(run, '0', null);
		for (let rest = run.next; rest; rest = rest.next) this.claims.claimed.delete(rest);
	}

	// Releases all jobs that have not started.
	releaseWaiting(queues) {
		for (const slots of queues) for (const run of slots.takeAll()) this.#release(run);
	}

	// Slow jobs occupy all slots: what waits behind them is for other workers.
	releaseStuck(queues, now) {
		const stuck = (slots) => slots.waiting > 0 && now - slots.lastStart > STUCK;
		this.releaseWaiting(queues.filter(stuck));
	}

	abort(reason) {
		for (const run of this.running) run.abort(reason);
	}

	// Gives up the handlers that do not stop. Returns when the server has their jobs back.
	async releaseRunning() {
		const runs = [...this.running].filter((run) => !run.over);
		for (const run of runs) {
			run.over = true;
			this.#log(`${run} does not stop; it runs again in ${Math.round(run.lease / 1000)} s`);
		}
		if (runs.length > 0) await this.results.releaseRunning(runs);
	}
}

module.exports = { Runner };
