// The worker's first connection, which claims jobs, waits for new ones and renews leases.
//
// These calls never wait for the disk or another transaction, so leases are renewed on time even
// when reporting results is slow.

import { setTimeout, clearTimeout } from 'timers';
import { setTimeout as sleep } from 'timers/promises';
import type { Connection } from './connection';
import { arrayText } from './database';
import { parseClaim, type ClaimRow } from './dequeue';
import { reasonOf } from './error-text';
import type { QueryError } from './faults';
import type { Limits } from './limits';
import type { Log } from './log';
import type { Report } from './report';
import { Run } from './run';
import type { Slots } from './slots';

const MAX_QUEUES = 64; // of one call
const MAX_JOBS = 1000;
const WAIT = 1000;
const LONG_WAIT = 30000;
const GRACE = 5000;
const SMALL_CLAIM = 32; // jobs; a larger one costs little for each of them
const GATHER = 1; // the pause after a small claim
const RETRY_QUEUE = 1000; // a queue that the server has refused is left alone for so long

// A claim is smaller than the prefetch buffer, so that the server can build the next response while
// the worker is still parsing large payloads.
const MAX_CLAIM_BYTES = 1e6;
const CLAIM = `SELECT jobq._dequeue_any($1, $2, NULL, $3, $4, NULL, $7, $5,
	${MAX_CLAIM_BYTES}, $6)`;

const RENEW = `SELECT e.ord::text, e.status
	FROM jobq.extend_many($1::text::bigint[], $2::text::bigint[])
		WITH ORDINALITY AS e (job_id, status, ord)
	WHERE e.status <> 'ok'`;

// Ready jobs that a claim does not get yet because of a rate limit.
const HELD_BACK = 'SELECT 1 FROM jobq._held_back($1::text::text[])';

interface ClaimsOptions {
	name: string;
	report: Report;
	queues: Slots[];
	longestWait: number;
	groups: 'big' | 'small' | null;
	log: Log;
	limits: Limits;
	heartbeatInterval: number;
	mayClaim: () => boolean;
	received: (runs: Run[], meanSize: number, now: number) => void;
	lost: (run: Run) => void;
	handles: (run: Run) => boolean;
	// Stops the worker, which then throws the error if there is one.
	finish: (error: Error | null) => void;
}

export class Claims {
	claimed = new Set<Run>(); // all claimed jobs whose end the server does not know yet
	claiming = true;
	lastClaim: number | null = null;
	atRouter = false; // there, only a claim can wait for jobs
	#connection;
	#name;
	#report;
	#queues;
	#heartbeatInterval;
	#longestWait;
	#groups;
	#mayClaim;
	#log;
	#received;
	#lost;
	#limits;
	#handles;
	#finish;
	#turn = 0;
	#nextHeartbeat = Infinity;
	#wasFull = false; // the last claim reached MAX_CLAIM_BYTES
	#isIdle = false; // the last claim has found nothing, although it has waited for long
	#waitsFor: Slots[] | null = null; // #queues at the start of the current long wait
	#wake: (() => void) | null = null;
	#changed = false; // since the loop has last looked

	constructor(connection: Connection, options: ClaimsOptions) {
		const { name, report, queues, longestWait, groups, log, limits } = options;
		const { heartbeatInterval, mayClaim, received, lost, handles, finish } = options;
		this.#connection = connection;
		this.#name = name;
		this.#report = report;
		this.#queues = queues;
		this.#heartbeatInterval = heartbeatInterval;
		this.#longestWait = longestWait;
		this.#groups = groups;
		this.#mayClaim = mayClaim;
		this.#log = log;
		this.#received = received;
		this.#lost = lost;
		this.#limits = limits;
		this.#handles = handles;
		this.#finish = finish;
	}

	// Runs until there is nothing more to claim and no claimed job is left.
	async run() {
		while (this.claiming || this.claimed.size > 0) {
			const now = performance.now();
			this.#changed = false;
			if (this.claimed.size === 0) this.#nextHeartbeat = Infinity;
			try {
				if (now >= this.#nextHeartbeat) await this.#renew(now);
				else if (this.#report.isDue(now)) await this.#report.send();
				else if (!this.claiming || !this.#mayClaim() || !(await this.#claim(now))) {
					await this.#rest(now);
				}
			} catch (caught) {
				const error = caught as QueryError;
				// A router says so if one shard does not answer. The others still have jobs.
				if (this.atRouter && error.severity && now >= this.#nextHeartbeat) {
					this.#nextHeartbeat = performance.now() + WAIT;
				}
				if (error.disconnected || error.code === '57014') continue;
				this.#connection.failed(error);
				this.#nextHeartbeat = now + WAIT;
			}
		}
	}

	// Waits until a slot is free, a lease is to be renewed or a queue is to be tried again.
	async #rest(now: number): Promise<void> {
		if (!this.#changed) {
			await new Promise<void>((resolve) => {
				const wait = Math.min(this.#nextHeartbeat - now, WAIT);
				const timer = setTimeout(resolve, Math.max(wait, 1));
				this.#wake = () => {
					clearTimeout(timer);
					resolve();
				};
			});
		}
		this.#changed = false;
		this.#wake = null;
	}

	// To be called when a slot is free, or when the worker stops.
	changed() {
		this.#changed = true;
		this.#wake?.();
		this.cutObsoleteWait();
	}

	setQueues(queues: Slots[]): void {
		this.#queues = queues;
		this.#report.setQueues(queues);
		this.changed();
	}

	// Interrupts a long wait if the worker is stopping or has other queues now. That wait takes no
	// jobs, so nothing is lost with its connection. Has no effect while the wait is connecting.
	cutObsoleteWait() {
		if (this.#waitsFor === null) return;
		if (!this.claiming || this.#waitsFor !== this.#queues) this.#connection.cut();
	}

	// Claims as many jobs as the queues have capacity for. Returns false if they have none.
	async #claim(now: number): Promise<boolean> {
		if (!this.#limits.allowClaim()) {
			if (this.claimed.size === 0) this.#finish(null);
			return false;
		}
		if (this.#limits.untilEmpty && this.claimed.size === 0) return this.#claimOrEnd();
		const open = this.#queues.filter((slots) => slots.capacity > 0 && slots.retryAt <= now);
		if (open.length === 0) return false;
		this.#turn = (this.#turn + 1) % open.length;
		const some = [...open.slice(this.#turn), ...open.slice(0, this.#turn)].slice(0, MAX_QUEUES);
		let wait = open.length > MAX_QUEUES ? WAIT / 10 : WAIT;
		// The wait leaves out the queues whose slots are busy, so it ends when one of them may be
		// free.
		for (const slots of this.#queues) {
			if (slots.capacity === 0) wait = Math.min(wait, slots.nextFree(now));
			else if (slots.retryAt > now) wait = Math.min(wait, slots.retryAt - now);
		}
		// After trouble, the answer shall soon show whether it is over.
		if (this.#connection.problem || some.some((slots) => slots.problem)) wait = 1;
		if (this.#limits.untilEmpty) wait = Math.min(wait, WAIT / 20);
		wait = Math.min(wait, this.#longestWait);
		if (this.claimed.size > 0) wait = Math.min(wait, Math.max(this.#nextHeartbeat - now, 0));
		else if (wait === WAIT && this.#isIdle && !(await this.#longWait(some))) return true;
		const asked = some.reduce((sum, slots) => sum + slots.capacity, 0);
		const found = await this.#ask(some, wait);
		// jobq.wait() works neither at a router nor in a transaction block.
		const canWaitLong = !this.atRouter && !this.#connection.setsIsolation;
		this.#isIdle = found === 0 && wait === WAIT && canWaitLong;
		if (found === 0 && wait === 0) await this.#rest(performance.now());
		// If several jobs have come since the last claim, and none is left, each call would bring
		// only a few. A short pause saves the worker and the server most of these calls.
		else if (found > 1 && found < Math.min(asked, SMALL_CLAIM) && !this.#wasFull) {
			await sleep(GATHER);
		}
		return true;
	}

	// No job of this worker can enqueue another one now, so empty queues are its end.
	async #claimOrEnd() {
		const queues = this.#queues;
		const open = queues.filter((slots) => slots.capacity > 0);
		for (let first = 0; first < open.length; first += MAX_QUEUES) {
			const found = await this.#ask(open.slice(first, first + MAX_QUEUES), 0);
			if (found > 0 || this.claimed.size > 0 || queues !== this.#queues) return true;
		}
		const refused = open.find((slots) => slots.problem)?.problem;
		if (refused) this.#finish(new Error(refused));
		if (refused || open.length < this.#queues.length) return false;
		const names = arrayText(open.map((slots) => slots.name));
		if ((await this.#connection.query(HELD_BACK, [names], GRACE)).length > 0) await sleep(100);
		else if (queues === this.#queues) this.#limits.reach('all queues are empty');
		return true;
	}

	// Waits without a snapshot, and so can wait for long. Returns whether a claim is worth trying.
	async #longWait(some: Slots[]): Promise<boolean> {
		// Other clients of a pooler may be waiting for the session.
		const wait = this.#connection.pooled ? WAIT : LONG_WAIT;
		this.#waitsFor = this.#queues;
		try {
			const [[queue]] = await this.#connection.query(
				'CALL jobq.wait($1, $2, $3, NULL)',
				[arrayText(some.map((slots) => slots.name)), `${wait} ms`, this.#groups],
				wait + GRACE,
			);
			return queue !== null && this.claiming && this.#waitsFor === this.#queues;
		} catch (caught) {
			const error = caught as QueryError;
			this.#isIdle = false; // the next claim finds out what is wrong, and with which queue
			if (error.disconnected || error.code === '57014') throw error;
			return false;
		} finally {
			this.#waitsFor = null;
		}
	}

	async #ask(some: Slots[], wait: number): Promise<number> {
		for (const slots of some) slots.stale = slots.cooling > 0;
		const capacities = some.map((slots) => Math.min(slots.capacity, MAX_JOBS));
		const most = Math.min(
			capacities.reduce((sum, capacity) => sum + capacity, 0),
			MAX_JOBS,
			this.#limits.jobsLeft,
		);
		try {
			return await this.#connection.query(
				CLAIM,
				[
					arrayText(some.map((slots) => slots.name)),
					most,
					this.#name,
					`${Math.round(wait)} ms`,
					`{${capacities.join()}}`,
					`{${some.map((slots) => slots.groupBatch).join()}}`,
					this.#groups,
				],
				wait + GRACE,
				(rows) => this.#answered(rows[0][0], some),
			);
		} catch (caught) {
			const error = caught as QueryError;
			if (error.disconnected || error.code === '57014') throw error;
			await this.#findRefused(some, error);
			return 0;
		}
	}

	// Starts the jobs of a claim, and returns their number.
	#answered(text: string | null, some: Slots[]): number {
		const now = performance.now();
		this.lastClaim = now;
		for (const slots of some) slots.problem = null;
		if (text === null) return 0;
		this.#wasFull = text.length >= MAX_CLAIM_BYTES;
		const { elapsed, rows } = parseClaim(text);
		// The answer can have waited in the network, or for a frozen process. So leases and
		// timeouts count from when the claim was sent, plus its time in the server before the jobs.
		const taken = Math.min(this.#connection.sent + elapsed, now);
		this.#received(this.#take(rows, some, taken), text.length / rows.length, now);
		return rows.length;
	}

	// One refused queue, for example a dropped one, must not keep the others from being served.
	async #findRefused(some: Slots[], error: QueryError): Promise<void> {
		if (some.length > 1) {
			for (const slots of some) {
				if (this.#limits.jobsLeft > 0 && slots.capacity > 0) await this.#ask([slots], 0);
			}
			return;
		}
		const [slots] = some;
		const problem = `cannot claim jobs from queue "${slots.name}": ${reasonOf(error)}`;
		if (problem !== slots.problem) this.#log.write('error', problem, { queue: slots.name });
		slots.problem = problem;
		slots.retryAt = performance.now() + RETRY_QUEUE;
	}

	// A job goes back before its handler has begun, and with it the later jobs of its group lease.
	uncount(run: Run): void {
		for (let one: Run | null = run; one; one = one.next) {
			if (this.#handles(one)) this.#limits.uncount();
		}
	}

	// Makes the runs of a claim. Of a group lease, it returns only the first one.
	#take(rows: ClaimRow[], some: Slots[], taken: number): Run[] {
		const runs = [];
		let last: Run | null = null;
		for (const row of rows) {
			const run = new Run(row, taken);
			if (some.length === 1) run.queue = some[0];
			else if (last?.queueName === run.queueName) run.queue = last.queue;
			else run.queue = some.find((slots) => slots.matches(run.queueName))!;
			if (this.#handles(run)) this.#limits.taken++;
			this.claimed.add(run);
			if (last !== null && run.groupKey !== null && last.token === run.token) {
				last.next = run;
				run.follows = true;
			} else {
				runs.push(run);
			}
			last = run;
			this.#nextHeartbeat = Math.min(this.#nextHeartbeat, taken + this.#renewal(run));
		}
		return runs;
	}

	#renewal(run: Run): number {
		return Math.min(run.lease / 3, this.#heartbeatInterval);
	}

	async #renew(now: number): Promise<void> {
		const runs = [...this.claimed];
		const rows = await this.#connection.query(
			RENEW,
			[`{${runs.map((run) => run.id).join()}}`, `{${runs.map((run) => run.token).join()}}`],
			GRACE,
		);
		// Counting from the response leaves time for claims, however short the interval is.
		let next = performance.now() + this.#heartbeatInterval;
		for (const run of runs) {
			run.expires = now + run.lease;
			next = Math.min(next, now + run.lease / 3);
		}
		this.#nextHeartbeat = next;
		for (const [ord, status] of rows) {
			const run = runs[Number(ord) - 1];
			if (status === 'drain') run.draining = true;
			else if (status === 'cancel') run.abort('cancelled');
			else if (!run.ended) this.#lost(run);
		}
	}

	// Ends run(), whatever jobs are still claimed.
	close() {
		this.claiming = false;
		this.claimed.clear();
		this.changed();
	}
}
