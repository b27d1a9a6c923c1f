// Buffers a job's notes: its log lines, cost and progress, which handlers don't wait for.
//
// Notes become operations periodically, and before any other operation of their job. During an
// outage they stay in the buffer, whose size is limited.

import { setTimeout, clearTimeout } from 'timers';
import { inspect, types } from 'util';
import { errorText, reasonOf } from './error-text';
import * as json from './json';
import type { Log } from './log';
import type { Operation } from './operations';
import type { Run } from './run';
import { isError } from './values';

export type Note = Operation<'note'>;

const INTERVAL = 100; // between periodic sends
const PROGRESS_INTERVAL = 1000; // between a job's progress updates
const MAX_LINES = 100000; // buffered per job
const MAX_NOTE = 100000; // characters of log lines per operation
const MAX_BATCH = 1000000; // and per statement

// JSON would make {} of these.
function readable(value: unknown): unknown {
	if (typeof value !== 'object') return value;
	if (isError(value)) return errorText(value);
	return types.isMap(value) || types.isSet(value) ? inspect(value) : value;
}

// Returns the JSON text for the arguments of job.log().
export function lineText(values: unknown[]): string {
	if (values.length > 1) {
		throw new TypeError(
			'job.log() takes one value: to log several, wrap them in an array or an object',
		);
	}
	return json.stringifyWith(values[0], readable) ?? 'null';
}

export function checkCost(cost: number): void {
	if (!Number.isInteger(cost) || cost < 0 || cost >= 2 ** 31) {
		throw new RangeError(`cost must be a non-negative 32-bit integer, not ${cost}`);
	}
}

// seq is the number of the last line, which lets the server ignore a resend after a reconnect.
function note(run: Run, lines: string[], seq: number): Note {
	return { action: 'note', run, lines, value: `[${lines.join()}]`, seq };
}

// Bisects a rejected note. Returns no operations if it is a single line or a cost.
export function splitNote({ run, lines = [], seq }: Note): Note[] {
	if (lines.length < 2 || seq == null) return [];
	const [first, second] = [lines.slice(0, lines.length >> 1), lines.slice(lines.length >> 1)];
	return [note(run, first, seq - second.length), note(run, second, seq)];
}

// Cuts a list into consecutive slices, each of which ends once its size reaches the limit.
function slices<T>(items: T[], sizeOf: (item: T) => number, limit: number): T[][] {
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

// A statement needs several times its size in memory.
export const inSmallBatches = (notes: Note[]) =>
	slices(notes, ({ value }) => value?.length ?? 0, MAX_BATCH);

// One job's unsent notes.
export class NoteBuffer {
	lines: string[] = []; // as JSON text
	cost: number | null = null;
	progress: { value: unknown } | null = null; // serialized only if it is sent
	progressDue = 0; // the earliest time for the next periodic update
	#run;
	#seq = 0; // the number of lines taken so far

	constructor(run: Run) {
		this.#run = run;
	}

	get isEmpty() {
		return this.lines.length === 0 && this.cost === null && this.progress === null;
	}

	// Like the server, keeps the newest lines.
	addLine(text: string): void {
		if (this.lines.push(text) > MAX_LINES) this.lines.splice(0, MAX_LINES / 10);
	}

	// Removes the lines and the cost, and returns them as operations.
	takeLog() {
		const parts = slices(this.lines.splice(0), (line) => line.length, MAX_NOTE);
		const notes = parts.map((part) => note(this.#run, part, (this.#seq += part.length)));
		if (this.cost !== null) notes.push({ action: 'note', run: this.#run, cost: this.cost });
		this.cost = null;
		return notes;
	}

	// Like takeLog(), but for the progress.
	takeProgress(log: Log): Operation[] {
		if (this.progress === null) return [];
		const { value } = this.progress;
		this.progress = null;
		this.progressDue = performance.now() + PROGRESS_INTERVAL;
		try {
			return [{ action: 'progress', run: this.#run, value: json.stringify(value) }];
		} catch (error) {
			log.job('info', this.#run, `could not store its progress: ${reasonOf(error)}`);
			return [];
		}
	}
}

// Tracks the jobs that have buffered notes, and decides when to send them.
export class Notes {
	isDue = false;
	#runs = new Set<Run>();
	#log;
	#onDue;
	#timer?: NodeJS.Timeout; // runs for INTERVAL after each periodic send

	// onDue() is called when it is time for takeDue().
	constructor(log: Log, onDue: () => void) {
		this.#log = log;
		this.#onDue = onDue;
	}

	add(run: Run): void {
		this.#runs.add(run);
		if (this.#timer === undefined) this.#becomeDue();
	}

	#becomeDue() {
		this.#timer = undefined;
		this.isDue = this.#runs.size > 0;
		if (this.isDue) this.#onDue();
	}

	// Returns the job's notes as operations, except those that would wait for its own transaction.
	take(run: Run, withProgress: boolean): Operation[] {
		const { notes } = run;
		if (notes === null) return [];
		const operations: Operation[] = run.locked ? [] : notes.takeLog();
		if (withProgress && !run.ending && !run.over) {
			operations.push(...notes.takeProgress(this.#log));
		}
		if (notes.isEmpty || run.over || run.ended) this.#runs.delete(run);
		return operations;
	}

	// Returns the operations of the periodic send, if that is due. Skips postponed jobs.
	takeDue(isPostponed: (run: Run) => boolean): Operation[] {
		if (!this.isDue) return [];
		this.isDue = false;
		this.#timer = setTimeout(() => this.#becomeDue(), INTERVAL).unref();
		const now = performance.now();
		return [...this.#runs]
			.filter((run) => !isPostponed(run))
			.flatMap((run) => this.take(run, now >= run.notes!.progressDue));
	}

	close() {
		clearTimeout(this.#timer);
		this.#runs.clear();
	}
}
