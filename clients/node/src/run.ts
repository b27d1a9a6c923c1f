// The worker's private state for a claimed job.

import type { Chunk } from './chunk';
import { apart } from './context';
import { RawPayload, type ClaimRow } from './dequeue';
import type { AbortReason } from './job';
import * as json from './json';
import type { NoteBuffer } from './notes';
import type { Slots } from './slots';

export class Run {
	readonly id: string;
	readonly token: string;
	readonly name: string;
	readonly attempt: number;
	readonly maxAttempts: number;
	readonly lease: number;
	readonly deadline: number;
	readonly followBy: number;
	readonly queueName: string;
	readonly groupKey: string | null;
	readonly headers: Record<string, unknown> | null;
	readonly steps: Record<string, unknown> | null;
	readonly priority: number;
	readonly enqueuedAt: number; // microseconds since 1970
	stepError: Error | null = null; // set if a step ran, but its result can never be stored
	queue!: Slots; // set by Claims; its name can be a pattern
	expires: number; // by the clock of this process
	started = 0;
	next: Run | null = null; // the next job of the same group lease
	follows = false; // it is not the first job of its group lease
	reason: AbortReason | null = null; // why the handler was asked to stop
	presumedLost = false; // only the local lease timer has aborted the handler
	abortedAt = Infinity;
	over = false; // nothing that the handler still does counts
	ended = false; // the handler has returned
	draining = false;
	locked = false; // by the handler's transaction: calls of the worker would wait for it
	onUnlocked: (() => void) | null = null;
	ending = false; // that transaction ends the job, so even progress would wait
	notes: NoteBuffer | null = null; // created when the handler needs it
	holdsBack: string | null = null; // after its timeout, the id of the group's next job
	chunk: Chunk | null = null;
	controller: AbortController | null = null;
	timer?: NodeJS.Timeout;
	#payload: unknown;

	// The row is a job as jobq._dequeue_any() returns it. Its times are milliseconds from taken.
	constructor(row: ClaimRow, taken: number) {
		this.id = row[0];
		this.token = row[1];
		this.name = row[2];
		this.#payload = row[3];
		this.attempt = row[4];
		this.maxAttempts = row[5];
		this.lease = row[6];
		this.deadline = taken + (row[7] ?? Infinity);
		// The jobs of a group lease share the deadline. Later, this one would lack too much time.
		this.followBy = row[7] ? taken + Math.min(row[7] / 10, 1000) : Infinity;
		this.queueName = row[8];
		this.groupKey = row[9];
		this.headers = row[10];
		this.steps = row[11];
		this.priority = row[12];
		this.enqueuedAt = row[13];
		this.expires = taken + this.lease;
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
		return Math.min(this.expires, this.deadline) - performance.now();
	}

	// Asks the handler to stop.
	abort(reason: AbortReason): void {
		if (this.reason !== null && !this.presumedLost) return;
		this.presumedLost = false;
		this.reason = reason;
		this.abortedAt = performance.now();
		if (this.controller) apart(() => this.controller?.abort(reason));
	}

	// Aborts the handler because the lease could not be renewed in time. The lease may still be
	// valid, as it is after a server restart, so heartbeats continue and the outcome is still sent.
	presumeLost() {
		this.abort('lost');
		this.presumedLost = true;
	}
}
