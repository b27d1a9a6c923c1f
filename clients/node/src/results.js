// The worker's second connection, which reports job outcomes.
//
// Only one call is in flight at a time, and outcomes that arrive meanwhile join the next call. An
// idle worker therefore reports immediately, and a busy one reports in bulk.
'use strict';

const { setImmediate } = require('timers');
const { logRefusedDelay } = require('./backoff');
const json = require('./json');
const { sleep } = require('./connection');
const { Notes } = require('./notes');
const { LeaseEnded } = require('./outcomes');
const { Postponed, Tries, limited, LOCKED, FIRST_TRY, NO_WAIT } = require('./postponed');
const { arrayText } = require('./database');
const { fit, reasonOf } = require('./error-text');

const DEADLINE = 30000;
const PROGRESS_PAUSE = 1000;
const PROGRESS_WAIT = 100; // for a lock: a transaction of the handler may have ended the job
const UNKNOWN_GAP = 1; // between the returns of jobs without a handler, lest they occupy the worker

// These statements return the jobs that need attention as a JSON array of [position, status], or
// NULL if there is none.
const COMPLETE = 'SELECT jobq._complete_many($1, $2, $3, $4)';
const STATUSES = 'SELECT json_agg(json_build_array(e.ord, e.status) ORDER BY e.ord)';
const ANSWERS = 'WITH ORDINALITY AS e (job_id, status, ord)';
const FAIL = `${STATUSES}
	FROM jobq.fail_many($1, $2, NULL, NULL, $3, $4, $5) ${ANSWERS}
	WHERE e.status IN ('lost', 'out_of_order', 'dead', 'blocked')`;
const RELEASE = `${STATUSES}
	FROM jobq.release_many($1, $2, $3::text::interval, $4, $5) ${ANSWERS}
	WHERE e.status IN ('lost', 'out_of_order')`;
const RELEASE_RUNNING = `SELECT set_config('lock_timeout', $5::text, true), (SELECT count(*)::text
	FROM unnest($1::text::bigint[], $2::text::bigint[], $3::text::interval[]) x (job, token, delay),
		jobq.release_many(ARRAY[job], ARRAY[token], delay, $4::text))`;
const COOL_DOWN = `SELECT jobq.cool_down($1::text, least($2::text::interval, '1 day'),
	$3::text)::text`;
const PROGRESS = 'SELECT jobq.progress($1::text::bigint, $2::text::bigint, $3::text::jsonb)::text';

// True if the server will refuse the same call again, because of its data or of the privileges of
// the role. Errors of PL/Proxy mean that a router does not reach a shard.
function refused(error) {
	if (error.disconnected || /^PL\/Proxy/.test(error.message)) return false;
	return /^(22|42|54|JQ|P0|XX)/.test(error.code);
}

// Takes from a failure what the server may have objected to: characters that the encoding of the
// database lacks, or else a delay that is none. Returns false if there is nothing left to take.
function repairFailure(item, error, log) {
	if (!/^22/.test(error.code)) return false;
	const ascii = item.error.replace(/[^\0-\x7f]/gu, (c) => `\\u{${c.codePointAt().toString(16)}}`);
	if (ascii !== item.error) item.error = fit([ascii]);
	else if (item.retryIn === null) return false;
	else {
		logRefusedDelay(item.run, error, log);
		item.retryIn = null;
	}
	return true;
}

// The arguments of COOL_DOWN for a job that has snoozed, or null.
function coolDownOf(run, { delay, coolDown }) {
	if (!coolDown) return null;
	return [run.queueName, delay, coolDown === 'group' ? run.groupKey : ''];
}

class Results {
	#connection;
	#log;
	#settled;
	#notes;
	#items = []; // results that have not been tried yet
	#due = []; // postponed leases whose pause is over
	#postponed = new Postponed((lease) => {
		this.#due.push(lease);
		this.#wake();
	});
	#progress = new Map();
	#progressTimer = null;
	#last = Promise.resolve(); // the end of the latest call
	#sending = false;
	#closed = false;
	#unknownDue = 0; // when the last job without a handler comes back
	unsent = 0;

	// settled(run) is called when the server knows how the job has ended, or when it will never
	// know.
	constructor(connection, log, settled) {
		this.#connection = connection;
		this.#log = log;
		this.#settled = settled;
		this.#notes = new Notes((...call) => this.#query(...call), this.#postponed, log);
	}

	// The work is done, so a result without a JSON form is no reason to do it again.
	encode(run, value) {
		try {
			return value === undefined ? null : (json.stringify(value) ?? null);
		} catch (error) {
			this.#log.job('error', run, `is completed without its result: ${error.message}`);
			return null;
		}
	}

	complete(run, value) {
		this.#add({ action: 'complete', run, result: this.encode(run, value) ?? 'null' });
	}

	fail(run, error, { retryIn = null, retry = true } = {}) {
		this.#add({ action: 'fail', run, error, retryIn, retry });
	}

	// coolDown has the arguments of a cool-down that comes before the release.
	release(run, delay, reason, coolDown = null) {
		if (coolDown?.[2] === '') {
			run.queue.cooling++;
			run.queue.stale = true;
		}
		this.#add({ action: 'release', run, delay, reason, coolDown });
	}

	// Releases a job for which the worker has no handler.
	releaseUnknown(run) {
		this.#add({ action: 'release', run, unknown: true });
	}

	#add(item) {
		this.#items.push(item);
		this.unsent++;
		this.#wake();
	}

	#wake() {
		if (this.#sending) return;
		this.#sending = true;
		// Jobs that end in the same turn of the event loop go together.
		setImmediate(() => this.#send());
	}

	async #send() {
		while (this.#items.length > 0 || this.#due.length > 0) {
			const items = this.#items;
			this.#items = [];
			if (this.#progress.size > 0 || this.#notes.busy) {
				const ended = items.map((item) => item.run);
				await this.sendNotes(ended);
				await this.#writeProgress(ended.filter((run) => this.#progress.has(run)));
			}
			await this.#tell(items, FIRST_TRY);
			const lease = this.#due.shift();
			if (lease) await this.#postponed.resend(lease, (some, wait) => this.#tell(some, wait));
		}
		this.#sending = false;
	}

	// Notes need the lease, so they go first. A failure or a release ends the lease of a group, so
	// what has completed before goes next.
	// wait is the lock timeout in milliseconds, or FIRST_TRY.
	async #tell(items, wait) {
		const [notes, completed, failed, released] = ['note', 'complete', 'fail', 'release'].map(
			(action) => items.filter((item) => item.action === action),
		);
		const noted = notes.map((item) => item.run);
		if (noted.length > 0) await this.#notes.resend(noted, wait);
		if (completed.length > 0) await this.#complete(completed, wait);
		if (failed.length > 0) await this.#fail(failed, wait);
		if (released.length > 0) await this.#release(released, wait);
	}

	#complete(items, wait) {
		const values = (some) => [
			some.some((item) => item.result !== 'null')
				? `[${some.map((item) => item.result).join()}]`
				: null,
		];
		const withoutResult = (item, error) => {
			if (item.result === 'null') return false;
			this.#log.job('error', item.run, `is completed without its result: ${reasonOf(error)}`);
			item.result = 'null';
			return true;
		};
		return this.#report(items, wait, COMPLETE, values, withoutResult);
	}

	#fail(items, wait) {
		const column = (some, name) => arrayText(some.map((item) => item[name]));
		const values = (some) => ['error', 'retryIn', 'retry'].map((name) => column(some, name));
		const repair = (item, error) => repairFailure(item, error, this.#log);
		return this.#report(items, wait, FAIL, values, repair);
	}

	// Leaves item.coolDown as it is if the cool-down has to be tried again.
	async #coolDown(item, wait) {
		const { run, coolDown } = item;
		try {
			await this.#query(COOL_DOWN, coolDown, wait);
		} catch (error) {
			if (this.#isLocked(error)) return;
			this.#log.job('error', run, `could not begin its cool-down: ${reasonOf(error)}`);
		}
		if (coolDown[2] === '') run.queue.cooling--;
		item.coolDown = null;
	}

	async #release(items, wait) {
		for (const item of items) if (item.coolDown) await this.#coolDown(item, wait);
		const alike = new Map();
		for (const item of items) {
			if (item.coolDown) {
				this.#postponed.add(item);
				continue;
			}
			const key = JSON.stringify([item.delay, item.reason, item.unknown]);
			if (!alike.has(key)) alike.set(key, []);
			alike.get(key).push(item);
		}
		const values = ([item]) => [item.delay, item.reason, 'false'];
		const repairRelease = (item, error) => {
			if (!/^22/.test(error.code)) return false;
			if (item.reason !== null) item.reason = null;
			else item.instead = () => this.fail(item.run, fit([reasonOf(error)]));
			return !item.instead;
		};
		const paced = (some) => [this.#pace(some), null, 'true'];
		for (const some of alike.values()) {
			if (some[0].unknown) await this.#report(some, wait, RELEASE, paced);
			else await this.#report(some, wait, RELEASE, values, repairRelease);
		}
	}

	// The delay of these jobs without a handler. The server adds its own.
	#pace(items) {
		const now = performance.now();
		this.#unknownDue = Math.max(this.#unknownDue, now) + items.length * UNKNOWN_GAP;
		return `${Math.round(this.#unknownDue - now)} ms`;
	}

	// Releases jobs whose handlers do not stop, so that the end of the worker is no crash. Each
	// waits for the length of its lease, so that it does not start beside its old run. If the
	// transaction of a handler has locked its job, the others are released one by one.
	async releaseRunning(runs, lockTimeout = '1s') {
		const values = [
			arrayText(runs.map((run) => run.id)),
			arrayText(runs.map((run) => run.token)),
			arrayText(runs.map((run) => `${run.lease} ms`)),
			'the worker has stopped, but the handler has not',
			lockTimeout,
		];
		try {
			await this.#connection.query(RELEASE_RUNNING, values, DEADLINE);
		} catch (error) {
			if (error.disconnected || runs.length === 1) {
				const left = `${runs.length} jobs are left to their leases`;
				this.#log.write('error', `${left}: ${reasonOf(error)}`);
			} else for (const run of runs) await this.releaseRunning([run], '1ms');
		}
	}

	// Sends one call for all items. If the server refuses it, each half is sent alone, until the
	// culprit is found. The function repair then changes the culprit so that it can be sent again,
	// or returns false. It can also give the culprit a function instead, which ends it otherwise.
	// A culprit that is locked is postponed.
	async #report(all, wait, text, values, repair = () => false) {
		const items = this.#postponed.without(all);
		if (items.length === 0) return;
		const ids = `{${items.map((item) => item.run.id).join()}}`;
		const tokens = `{${items.map((item) => item.run.token).join()}}`;
		let statuses = null;
		try {
			[[statuses]] = await this.#query(text, [ids, tokens, ...values(items)], wait);
		} catch (error) {
			const locked = this.#isLocked(error);
			if (items.length > 1 && !this.#closed) {
				const half = items.length >> 1;
				for (const some of [items.slice(0, half), items.slice(half)]) {
					await this.#report(some, locked ? NO_WAIT : wait, text, values, repair);
				}
				return;
			}
			if (locked) {
				this.#postponed.add(items[0]);
				return;
			}
			if (repair(items[0], error)) {
				await this.#report(items, wait, text, values, repair);
				return;
			}
			if (items[0].instead) {
				this.unsent--;
				items[0].instead();
				return;
			}
			const refusal = `has ended, but the server refuses to store that: ${reasonOf(error)}`;
			this.#log.job('error', items[0].run, refusal);
		}
		const again = new Set(); // repaired ones, and later jobs of their groups
		for (const [ord, status] of JSON.parse(statuses) ?? []) {
			const item = items[ord - 1];
			if (
				status === 'result_too_large'
					? repair(item, 'it is larger than max_payload_bytes of the queue')
					: status === 'out_of_order' && again.size > 0
			) {
				again.add(item);
			} else if (status === 'dead' || status === 'blocked') {
				const waits = status === 'blocked' ? `, and group ${item.run.groupKey} waits` : '';
				this.#log.job('error', item.run, `has become a dead letter${waits}`);
			} else if (status !== 'already' && !item.run.over) {
				this.#log.job('warn', item.run, 'has lost its lease, so its end does not count');
			}
		}
		if (again.size > 0) await this.#report([...again], wait, text, values, repair);
		for (const item of items) {
			if (again.has(item)) continue;
			this.unsent--;
			this.#settled(item.run);
		}
	}

	// Whether a call has met a lock, and is to be tried again later.
	#isLocked(error) {
		return error.code === LOCKED && !this.#closed;
	}

	// Repeats a call until the server has answered it, refuses it, or has not got a lock in time.
	async #query(text, values, wait) {
		for (;;) {
			try {
				return await this.#try(text, values, wait);
			} catch (error) {
				const isFinal = refused(error) || error.code === LOCKED;
				if (isFinal) this.#connection.problem = null; // the server has answered
				if (isFinal || this.#closed) throw error;
				if (!error.disconnected) await sleep(this.#connection.failed(error));
			}
		}
	}

	// Chooses the lock timeout when the earlier calls have ended, for they may meet a lock.
	#try(text, values, wait) {
		const result = this.#last.then(() => {
			const timeout = this.#postponed.lockTimeout(wait);
			return text === COMPLETE
				? this.#connection.query(text, [...values, timeout], DEADLINE)
				: this.#connection.query(limited(text, timeout), values, DEADLINE);
		});
		this.#last = result.catch((error) => {
			if (error.code === LOCKED) this.#postponed.lockedAt = performance.now();
		});
		return result;
	}

	// A call of a running handler. It ends the handler if the lease is lost.
	async call(run, text, values) {
		if (run.over) throw new LeaseEnded(run.reason);
		const send = (wait) => this.#query(text, [run.id, run.token, ...values], wait);
		for (let tries = null; ; ) {
			// The call can end the lease, after which the server takes no lines.
			if (this.#notes.busy) await this.sendNotes([run]);
			try {
				if (!run.notesPostponed) {
					return await (tries ? this.#postponed.retry(tries, send) : send(FIRST_TRY));
				}
			} catch (error) {
				if (error.code === 'JQ001') break;
				if (!this.#isLocked(error)) throw error;
			}
			tries ??= new Tries();
			await sleep(tries.pause);
			if (run.over) throw new LeaseEnded(run.reason);
		}
		run.over = true;
		run.abort('lost');
		throw new LeaseEnded('lost');
	}

	// The job waits for a signal, so there is nothing to send about this attempt.
	suspended(run) {
		run.over = true;
	}

	// The run has new lines or a new cost.
	noted(run) {
		this.#notes.noted(run);
	}

	async sendNotes(runs) {
		if (this.#notes.busy) await this.#notes.send(runs);
	}

	// Only the last value of each second is written, and the last one before the end of the job.
	progress(run, value) {
		this.#progress.set(run, value);
		this.#progressTimer ??= setTimeout(() => this.#repeatProgress(), 0);
	}

	async #repeatProgress() {
		await this.#writeProgress([...this.#progress.keys()]);
		this.#progressTimer = setTimeout(() => {
			if (this.#progress.size > 0) this.#repeatProgress();
			else this.#progressTimer = null;
		}, PROGRESS_PAUSE);
		this.#progressTimer.unref();
	}

	async #writeProgress(runs) {
		const values = runs.map((run) => this.#progress.get(run));
		for (const run of runs) this.#progress.delete(run);
		for (const [n, run] of runs.entries()) {
			if (run.over || run.ending) continue;
			try {
				const value = json.stringify(values[n]);
				const call = this.#query(PROGRESS, [run.id, run.token, value], PROGRESS_WAIT);
				run.progressing = call.catch(() => {});
				await call;
			} catch (error) {
				// The job may just have committed. If its lease is lost, the heartbeat will tell.
				if (error.code !== 'JQ001') {
					this.#log.job('info', run, `could not store its progress: ${reasonOf(error)}`);
				}
			}
		}
	}

	// Gives up what could not be sent.
	close() {
		this.#closed = true;
		clearTimeout(this.#progressTimer);
	}
}

module.exports = { Results, COOL_DOWN, coolDownOf };
