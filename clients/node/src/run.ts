// The worker's private state for a claimed job.

import type { JobChunk } from './chunk';
import { inNewContext } from './context';
import { RawPayload, type ClaimRow } from './dequeue';
import type { AbortReason } from './job';
import * as json from './json';
import type { UpdateBuffer } from './updates';
import type { QueueSlots } from './slots';

export class JobRun {
	readonly id: string;
	readonly token: string;
	readonly name: string;
	readonly attempt: number;
	readonly maxAttempts: number;
	readonly leaseDuration: number;
	readonly deadline: number;
	readonly groupStartDeadline: number;
	readonly queueName: string;
	readonly groupKey: string | null;
	readonly headers: Record<string, unknown> | null;
	readonly steps: Record<string, unknown> | null;
	readonly priority: number;
	readonly enqueuedAt: number; // microseconds since 1970
	stepError: Error | null = null; // set if a step ran, but its result can never be stored
	queue!: QueueSlots; // set by Claims; its name can be a pattern
	leaseExpiresAt: number; // by the clock of this process
	startedAt = 0;
	nextInGroup: JobRun | null = null; // the next job of the same group lease
	hasPredecessor = false; // it is not the first job of its group lease
	abortReason: AbortReason | null = null; // why the handler was asked to stop
	presumedLost = false; // only the local lease timer has aborted the handler
	abortedAt = Infinity;
	leaseGone = false; // nothing that the handler still does counts
	finished = false; // the handler has returned
	draining = false;
	lockedByTx = false; // by the handler's transaction: calls of the worker would wait for it
	onUnlocked: (() => void) | null = null;
	finishingInTx = false; // that transaction ends the job, so even progress would wait
	updates: UpdateBuffer | null = null; // created when the handler needs it
	blockedJobId: string | null = null; // after its timeout, the id of the group's next job
	chunk: JobChunk | null = null;
	controller: AbortController | null = null;
	timeoutTimer?: NodeJS.Timeout;
	#payload: unknown;

	// The row is a job as jobq._dequeue_any() returns it. Its times are milliseconds from taken.
	constructor(row: ClaimRow, claimedAt: number) {
		this.id = row[0];
		this.token = row[1];
		this.name = row[2];
		this.#payload = row[3];
		this.attempt = row[4];
		this.maxAttempts = row[5];
		this.leaseDuration = row[6];
		this.deadline = claimedAt + (row[7] ?? Infinity);
		// The jobs of a group lease share the deadline. Later, this one would lack too much time.
		this.groupStartDeadline = row[7] ? claimedAt + Math.min(row[7] / 10, 1000) : Infinity;
		this.queueName = row[8];
		this.groupKey = row[9];
		this.headers = row[10];
		this.steps = row[11];
		this.priority = row[12];
		this.enqueuedAt = row[13];
		this.leaseExpiresAt = claimedAt + this.leaseDuration;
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
		return Math.min(this.leaseExpiresAt, this.deadline) - performance.now();
	}

	// Asks the handler to stop.
	abort(reason: AbortReason): void {
		if (this.abortReason !== null && !this.presumedLost) return;
		this.presumedLost = false;
		this.abortReason = reason;
		this.abortedAt = performance.now();
		if (this.controller) inNewContext(() => this.controller?.abort(reason));
	}

	// Aborts the handler because the lease could not be renewed in time. The lease may still be
	// valid, as it is after a server restart, so heartbeats continue and the outcome is still sent.
	presumeLost() {
		this.abort('lost');
		this.presumedLost = true;
	}
}
