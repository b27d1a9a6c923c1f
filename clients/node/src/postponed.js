// Defers updates to jobs that another transaction has locked.
//
// All of a worker's jobs share one connection for updates, so no call may wait long for a lock.
'use strict';

const { setTimeout } = require('timers');

const FIRST_WAIT = 250; // for a lock, when something is sent for the first time
const NO_WAIT = 1;
const FIRST_TRY = 0; // leaves the choice to lockTimeout()

// The same for all jobs whose results must keep their order.
const leaseOf = (run) => (run.groupKey === null ? run.id : `${run.token} ${run.groupKey}`);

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

	get isEmpty() {
		return this.#leases.size === 0;
	}

	// Whether any operation of the job's lease is postponed.
	has(run) {
		return this.#leases.get(leaseOf(run))?.operations.length > 0;
	}

	add(operation) {
		const key = leaseOf(operation.run);
		if (!this.#leases.has(key)) {
			this.#leases.set(key, { key, operations: [], round: 1, patientRound: 1 });
			this.#plan(this.#leases.get(key));
		}
		this.#leases.get(key).operations.push(operation);
	}

	#plan(lease) {
		setTimeout(() => this.#onDue(lease), Math.min(100 * lease.round, 1000)).unref();
	}

	// Removes the job's postponed log lines and costs, and returns those operations.
	takeNotes(run) {
		const lease = this.#leases.get(leaseOf(run));
		if (lease === undefined) return [];
		const isNote = (operation) => operation.run === run && operation.action === 'note';
		const notes = lease.operations.filter(isNote);
		lease.operations = lease.operations.filter((operation) => !isNote(operation));
		return notes;
	}

	// Passes a lease's operations to send(operations, wait), which can postpone them again.
	//
	// Most tries don't wait for the lock. But a stream of short transactions can keep a job locked
	// continuously, so tries 1, 2, 4 and so on do wait. However many jobs are locked, those tries
	// take at most a fifth of the connection's time.
	async resend(lease, send) {
		const operations = lease.operations.splice(0);
		const round = lease.round++;
		const start = performance.now();
		if (round < lease.patientRound || start < this.#patientAt) await send(operations, NO_WAIT);
		else {
			lease.patientRound = 2 * round;
			const wait = Math.min(125 * round, 5000);
			await send(operations, wait);
			this.#patientAt = start + 5 * Math.min(performance.now() - start, wait);
		}
		if (lease.operations.length > 0) this.#plan(lease);
		else this.#leases.delete(lease.key);
	}
}

module.exports = { Postponed, FIRST_TRY, NO_WAIT };
