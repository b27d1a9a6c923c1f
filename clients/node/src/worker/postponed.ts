// Defers updates to jobs that another transaction has locked.
//
// All of a worker's jobs share one connection for updates, so no call may wait long for a lock.

import { setTimeout } from 'timers';
import type { JobRun } from './claimed-job';
import type { Operation } from './operations';

export interface PostponedLease {
	key: string;
	operations: Operation[];
	round: number;
	nextBlockingRound: number; // the next round that will wait for the lock
}

const INITIAL_LOCK_TIMEOUT_MS = 250; // for an operation's first attempt
export const MIN_LOCK_TIMEOUT_MS = 1;
export const AUTO_LOCK_TIMEOUT = 0; // let lockTimeout() choose

// Jobs in the same group lease share a key, because their outcomes must be sent in order.
const leaseKey = (run: JobRun) => (run.groupKey === null ? run.id : `${run.token} ${run.groupKey}`);

export class PostponedOperations {
	#leases = new Map<string, PostponedLease>();
	#nextBlockingAt = 0;
	lastLockConflictAt = -Infinity; // when a statement last hit its lock timeout
	#onDue;

	// onDue(lease) is called when it is time to call retry() for that lease.
	constructor(onDue: (lease: PostponedLease) => void) {
		this.#onDue = onDue;
	}

	// Returns the lock timeout for the next statement. One transaction can lock many jobs, so for
	// one second after a lock conflict, even first attempts use the minimum timeout.
	lockTimeout(requested: number): number {
		if (requested !== AUTO_LOCK_TIMEOUT) return requested;
		return performance.now() - this.lastLockConflictAt < 1000
			? MIN_LOCK_TIMEOUT_MS
			: INITIAL_LOCK_TIMEOUT_MS;
	}

	get isEmpty() {
		return this.#leases.size === 0;
	}

	// Returns whether there are any postponed operations for the job's lease.
	has(run: JobRun): boolean {
		return Boolean(this.#leases.get(leaseKey(run))?.operations.length);
	}

	add(operation: Operation): void {
		const key = leaseKey(operation.run);
		let lease = this.#leases.get(key);
		if (lease === undefined) {
			lease = { key, operations: [], round: 1, nextBlockingRound: 1 };
			this.#leases.set(key, lease);
			this.#scheduleRetry(lease);
		}
		lease.operations.push(operation);
	}

	#scheduleRetry(lease: PostponedLease): void {
		setTimeout(() => this.#onDue(lease), Math.min(100 * lease.round, 1000)).unref();
	}

	// Removes the job's postponed log lines and costs, and returns those operations.
	takeUpdates(run: JobRun): Operation[] {
		const lease = this.#leases.get(leaseKey(run));
		if (lease === undefined) return [];
		const isUpdate = (operation: Operation) =>
			operation.run === run && operation.action === 'update';
		const updates = lease.operations.filter(isUpdate);
		lease.operations = lease.operations.filter((operation) => !isUpdate(operation));
		return updates;
	}

	// Retries a lease's operations through send(), which may postpone them again.
	//
	// Most retries don't wait for the lock. However, a stream of short transactions can keep a job
	// locked continuously, so rounds 1, 2, 4 and so on do wait. These blocking retries use at most
	// a fifth of the connection's time, no matter how many jobs are locked.
	async retry(
		lease: PostponedLease,
		send: (operations: Operation[], lockTimeout: number) => Promise<void>,
	): Promise<void> {
		const operations = lease.operations.splice(0);
		const round = lease.round++;
		const start = performance.now();
		if (round < lease.nextBlockingRound || start < this.#nextBlockingAt)
			await send(operations, MIN_LOCK_TIMEOUT_MS);
		else {
			lease.nextBlockingRound = 2 * round;
			const lockTimeout = Math.min(125 * round, 5000);
			await send(operations, lockTimeout);
			this.#nextBlockingAt = start + 5 * Math.min(performance.now() - start, lockTimeout);
		}
		if (lease.operations.length > 0) this.#scheduleRetry(lease);
		else this.#leases.delete(lease.key);
	}
}
