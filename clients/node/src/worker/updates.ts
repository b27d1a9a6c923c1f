// Flushes a job's log lines, cost and progress, so that handlers don't have to wait for the writes.
//
// Updates are flushed periodically, and along with any other operation for the same job. During an
// outage, they accumulate in a bounded buffer.

import { setTimeout, clearTimeout } from 'timers';
import { serializeReadable } from '../job/readable';
import type { JobRun } from './claimed-job';
import type { Operation } from './operations';

export type BufferedUpdate = Operation<'update'>;

const FLUSH_INTERVAL_MS = 100;
const PROGRESS_INTERVAL_MS = 1000; // minimum time between a job's periodic progress updates
const MAX_UPDATE_CHARS = 100000; // log text per operation
const MAX_BATCH_CHARS = 1000000; // log text per statement

// seq is the number of the last line, which lets the server ignore a resend after a reconnect.
function logUpdate(run: JobRun, lines: string[], seq: number): BufferedUpdate {
	return { action: 'update', run, lines, value: `[${lines.join()}]`, seq };
}

// Splits a rejected update in half. Returns an empty array for a single log line or a cost.
export function splitUpdate({ run, lines = [], seq }: BufferedUpdate): BufferedUpdate[] {
	if (lines.length < 2 || seq == null) return [];
	const [first, second] = [lines.slice(0, lines.length >> 1), lines.slice(lines.length >> 1)];
	return [logUpdate(run, first, seq - second.length), logUpdate(run, second, seq)];
}

// Splits a list into consecutive slices, starting a new slice whenever the size limit is reached.
function splitBySize<T>(items: T[], sizeOf: (item: T) => number, limit: number): T[][] {
	const result: T[][] = [];
	let size = limit;
	for (const item of items) {
		if (size >= limit) {
			result.push([]);
			size = 0;
		}
		result.at(-1)!.push(item);
		size += sizeOf(item);
	}
	return result;
}

// Limits the size of each batch, because a statement needs several times its size in memory.
export const batchBySize = (updates: BufferedUpdate[]) =>
	splitBySize(updates, ({ value }) => value?.length ?? 0, MAX_BATCH_CHARS);

// Removes the job's buffered lines and cost, and returns them as operations.
export function takeLog(run: JobRun): BufferedUpdate[] {
	const buffer = run.updates;
	if (buffer === null) return [];
	const parts = splitBySize(buffer.takeLines(), (line) => line.length, MAX_UPDATE_CHARS);
	const updates = parts.map((part) => logUpdate(run, part, (buffer.seq += part.length)));
	if (buffer.cost !== null) updates.push({ action: 'update', run, cost: buffer.cost });
	buffer.cost = null;
	return updates;
}

// Like takeLog(), but for the progress.
function takeProgress(run: JobRun): Operation[] {
	const buffer = run.updates;
	if (!buffer?.progress) return [];
	const { value } = buffer.progress;
	buffer.progress = null;
	buffer.nextProgressAt = performance.now() + PROGRESS_INTERVAL_MS;
	return [{ action: 'progress', run, value: serializeReadable(value) }];
}

// Tracks the jobs that have buffered updates, and decides when to flush them.
export class UpdateScheduler {
	isDue = false;
	#runs = new Set<JobRun>();
	#onDue;
	#timer?: NodeJS.Timeout; // active for FLUSH_INTERVAL_MS after each periodic flush

	// onDue() is called when it is time for takeDue().
	constructor(onDue: () => void) {
		this.#onDue = onDue;
	}

	add(run: JobRun): void {
		this.#runs.add(run);
		if (this.#timer === undefined) this.#markDue();
	}

	#markDue() {
		this.#timer = undefined;
		this.isDue = this.#runs.size > 0;
		if (this.isDue) this.#onDue();
	}

	// Drains the job's buffered updates into operations, except for those that would block on the
	// handler's own transaction.
	take(run: JobRun, withProgress: boolean): Operation[] {
		const { updates } = run;
		if (updates === null) return [];
		const operations: Operation[] = run.lockedByTx ? [] : takeLog(run);
		if (withProgress && !run.finishingInTx && !run.isOver) {
			operations.push(...takeProgress(run));
		}
		if (updates.isEmpty || run.isOver) this.#runs.delete(run);
		return operations;
	}

	// If a periodic flush is due, returns the operations to send. Skips jobs whose earlier writes
	// are still waiting to be retried.
	takeDue(isPostponed: (run: JobRun) => boolean): Operation[] {
		if (!this.isDue) return [];
		this.isDue = false;
		this.#timer = setTimeout(() => this.#markDue(), FLUSH_INTERVAL_MS).unref();
		const now = performance.now();
		return [...this.#runs]
			.filter((run) => !isPostponed(run))
			.flatMap((run) => this.take(run, now >= run.updates!.nextProgressAt));
	}

	close() {
		clearTimeout(this.#timer);
		this.#runs.clear();
	}
}
