// Defers updates to jobs that another transaction has locked.
//
// All of a worker's jobs share one connection for updates, so no call may wait long for a lock.
'use strict';

const { setTimeout } = require('timers');

const LOCKED = '55P03';
const FIRST_WAIT = 250; // for a lock, when something is sent for the first time
const NO_WAIT = 1;
const FIRST_TRY = 0; // leaves the choice to lockTimeout()

// Returns the statement with a lock timeout. The server evaluates the condition first.
const limited = (text, wait) => `SELECT * FROM (${text}) limited
	WHERE (SELECT set_config('lock_timeout', '${wait}', true)) <> ''`;

// The same for all jobs whose results must keep their order.
const leaseOf = (run) => (run.groupKey === null ? run.id : `${run.token} ${run.groupKey}`);

// Counts the tries of something that is postponed.
class Tries {
	round = 1;
	patientRound = 1;

	get pause() {
		return Math.min(100 * this.round, 1000);
	}
}

class Postponed {
	#leases = new Map();
	#patientAt = 0;
	lockedAt = -Infinity; // when a call has last met a lock
	#onDue;

	// onDue(lease) is called when it is time for resend(lease).
	constructor(onDue) {
		this.#onDue = onDue;
	}

	// Returns how long the next call waits for a lock. One transaction can lock many jobs, so first
	// tries do not wait for a second after a call has met a lock.
	lockTimeout(wait) {
		if (wait !== FIRST_TRY) return wait;
		return performance.now() - this.lockedAt < 1000 ? NO_WAIT : FIRST_WAIT;
	}

	add(item) {
		const key = leaseOf(item.run);
		if (!this.#leases.has(key)) {
			this.#leases.set(key, { key, items: [], tries: new Tries() });
			this.#plan(this.#leases.get(key));
		}
		this.#leases.get(key).items.push(item);
	}

	#plan(lease) {
		setTimeout(() => this.#onDue(lease), lease.tries.pause).unref();
	}

	// Postpones the items that come after postponed ones of their lease, and returns the others.
	without(items) {
		if (this.#leases.size === 0) return items;
		return items.filter((item) => {
			const follows = this.#leases.get(leaseOf(item.run))?.items.length > 0;
			if (follows) this.add(item);
			return !follows;
		});
	}

	// Passes the items of a lease to send(items, wait), which can postpone them again.
	async resend(lease, send) {
		await this.retry(lease.tries, (wait) => send(lease.items.splice(0), wait));
		if (lease.items.length > 0) this.#plan(lease);
		else this.#leases.delete(lease.key);
	}

	// Calls send(wait). Most tries do not wait for a lock. But short transactions can keep a job
	// locked all the time, so the rounds 1, 2, 4 and so on are patient. However many jobs are
	// locked, patient tries take at most a fifth of the time.
	async retry(tries, send) {
		const round = tries.round++;
		const start = performance.now();
		if (round < tries.patientRound || start < this.#patientAt) return send(NO_WAIT);
		tries.patientRound = 2 * round;
		this.#patientAt = Infinity;
		const wait = Math.min(125 * round, 5000);
		try {
			return await send(wait);
		} finally {
			this.#patientAt = start + 5 * Math.min(performance.now() - start, wait);
		}
	}
}

module.exports = { Postponed, Tries, limited, LOCKED, FIRST_TRY, NO_WAIT };
