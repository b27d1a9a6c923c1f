// Defers updates to jobs that another transaction has locked.
//
// All of a worker's jobs share one connection for updates, so no call may wait long for a lock.

import { setTimeout } from 'timers';
import type { Operation } from './operations';
import type { Run } from './run';

export interface PostponedLease {
	key: string;
	operations: Operation[];
	round: number;
	patientRound: number; // the next try that waits for the lock
}

const FIRST_WAIT = 250; // for a lock, when something is sent for the first time
export const NO_WAIT = 1;
export const FIRST_TRY = 0; // leaves the choice to lockTimeout()

// The same for all jobs whose results must keep their order.
const leaseOf = (run: Run) => (run.groupKey === null ? run.id : `${run.token} ${run.groupKey}`);

export class Postponed {
	#leases = new Map<string, PostponedLease>();
	#patientAt = 0;
	lockedAt = -Infinity; // when a call has last met a lock
	#onDue;

	// onDue(lease) is called when it is time for resend(lease).
	constructor(onDue: (lease: PostponedLease) => void) {
		this.#onDue = onDue;
	}

	// Returns how long the next call waits for a lock. One transaction can lock many jobs, so first
	// tries do not wait for a second after a call has met a lock.
	lockTimeout(wait: number): number {
		if (wait !== FIRST_TRY) return wait;
		return performance.now() - this.lockedAt < 1000 ? NO_WAIT : FIRST_WAIT;
	}

	get isEmpty() {
		return this.#leases.size === 0;
	}

	// Whether any operation of the job's lease is postponed.
	has(run: Run): boolean {
		return Boolean(this.#leases.get(leaseOf(run))?.operations.length);
	}

	add(operation: Operation): void {
		const key = leaseOf(operation.run);
		let lease = this.#leases.get(key);
		if (lease === undefined) {
			lease = { key, operations: [], round: 1, patientRound: 1 };
			this.#leases.set(key, lease);
			this.#plan(lease);
		}
		lease.operations.push(operation);
	}

	#plan(lease: PostponedLease): void {
		setTimeout(() => this.#onDue(lease), Math.min(100 * lease.round, 1000)).unref();
	}

	// Removes the job's postponed log lines and costs, and returns those operations.
	takeNotes(run: Run): Operation[] {
		const lease = this.#leases.get(leaseOf(run));
		if (lease === undefined) return [];
		const isNote = (operation: Operation) =>
			operation.run === run && operation.action === 'note';
		const notes = lease.operations.filter(isNote);
		lease.operations = lease.operations.filter((operation) => !isNote(operation));
		return notes;
	}

	// Passes a lease's operations to send(operations, wait), which can postpone them again.
	//
	// Most tries don't wait for the lock. But a stream of short transactions can keep a job locked
	// continuously, so tries 1, 2, 4 and so on do wait. However many jobs are locked, those tries
	// take at most a fifth of the connection's time.
	async resend(
		lease: PostponedLease,
		send: (operations: Operation[], wait: number) => Promise<void>,
	): Promise<void> {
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
