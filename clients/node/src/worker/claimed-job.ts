// The worker's private state for a claimed job.

import { RawPayload, type ClaimRow } from '../db/dequeue';
import * as json from '../db/json';
import type { AbortReason } from '../job/job';
import type { UpdateBuffer } from '../job/update-buffer';
import { inNewContext } from './async-context';
import type { JobChunk } from './chunk';
import type { QueueSlots } from './slots';

export class JobRun {
	readonly id: string;
	readonly token: string;
	readonly name: string;
	readonly attempt: number;
	readonly maxAttempts: number;
	readonly leaseDuration: number;
	readonly timeout: number; // milliseconds from the claim to the deadline
	readonly deadline: number;
	readonly groupStartDeadline: number;
	readonly queueName: string;
	readonly groupKey: string | null;
	readonly headers: Record<string, unknown> | null;
	readonly steps: Record<string, unknown> | null;
	readonly priority: number;
	readonly enqueuedAt: number; // microseconds since the Unix epoch
	readonly crashUsesAttempt: boolean;
	stepError: Error | null = null; // set if a step ran, but its result can never be stored
	queue!: QueueSlots<JobRun>; // set by Claimer; may represent a queue pattern such as "mail*"
	leaseExpiresAt: number; // local estimate, in performance.now() time
	waitingSince = 0; // when the job began to wait for a slot
	startedAt = 0;
	nextInGroup: JobRun | null = null; // the next job in the same group lease
	hasPredecessor = false; // true if an earlier job shares its group lease
	abortReason: AbortReason | null = null; // why the handler was asked to stop
	presumedLost = false; // aborted by the local lease timer, unconfirmed by the server
	abortedAt = Infinity;
	leaseGone = false; // we no longer hold the lease, so the handler's outcome is ignored
	finished = false; // the handler has returned
	draining = false;
	blockedOnPool = false; // released while waiting for its pool, but still occupying a slot
	// The handler's transaction has locked the job, so writes on the worker's connection would
	// block.
	lockedByTx = false;
	onUnlocked: (() => void) | null = null;
	// The handler's transaction is completing or suspending the job, so even a progress update
	// would block.
	finishingInTx = false;
	// A heartbeat has found the lease gone while finishingInTx was set.
	missedByHeartbeat = false;
	updates: UpdateBuffer | null = null; // created on first use
	// If this job times out but its handler keeps running, this is the ID of the job from the same
	// group that is held back in the meantime.
	blockedJobId: string | null = null;
	chunk: JobChunk<JobRun> | null = null;
	controller: AbortController | null = null;
	timeoutTimer?: NodeJS.Timeout;
	#payload: unknown;

	// row comes from jobq._dequeue_any(). Its lease and timeout are in milliseconds from claimedAt.
	constructor(row: ClaimRow, claimedAt: number) {
		this.id = row[0];
		this.token = row[1];
		this.name = row[2];
		this.#payload = row[3];
		this.attempt = row[4];
		this.maxAttempts = row[5];
		this.leaseDuration = row[6];
		this.timeout = row[7] ?? Infinity;
		this.deadline = claimedAt + this.timeout;
		// All jobs in a group lease share one deadline, so a late start would cut a job's timeout
		// short. Later jobs in the lease may therefore start only until groupStartDeadline.
		this.groupStartDeadline = row[7] ? claimedAt + Math.min(row[7] / 10, 1000) : Infinity;
		this.queueName = row[8];
		this.groupKey = row[9];
		this.headers = row[10];
		this.steps = row[11];
		this.priority = row[12];
		this.enqueuedAt = row[13];
		this.crashUsesAttempt = row[14] === 1;
		this.leaseExpiresAt = claimedAt + this.leaseDuration;
	}

	get payload() {
		if (this.#payload instanceof RawPayload) this.#payload = json.parse(this.#payload.text);
		return this.#payload;
	}

	set payload(value) {
		this.#payload = value;
	}

	// The duration is rounded, because part of the timeout elapses during the claim.
	timeoutMessage() {
		const ms = this.timeout;
		const duration = ms < 950 ? `${ms} ms` : `${Math.round(ms / 100) / 10} s`;
		return (
			`timed out after ${duration}. ` +
			'If the job needs longer, increase the timeout on the job or its queue'
		);
	}

	toString() {
		return `job ${this.id} (${this.name})`;
	}

	// Returns the milliseconds until the lease expires or the job times out, whichever comes first.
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
