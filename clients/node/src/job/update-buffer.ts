// Validates and holds what a handler passes to job.log(), job.setCost() and job.progress(), until
// the worker sends it.

import { serializeReadable } from './readable';

const MAX_BUFFERED_LINES = 100000; // per job

// Returns the JSON text for the arguments of job.log().
export function serializeLogLine(values: unknown[]): string {
	if (values.length > 1) {
		throw new TypeError(
			'job.log() takes one value: to log several, wrap them in an array or an object',
		);
	}
	return serializeReadable(values[0]);
}

export function checkCost(cost: number): void {
	if (!Number.isInteger(cost) || cost < 0 || cost >= 2 ** 31) {
		throw new RangeError(`cost must be a non-negative 32-bit integer, not ${cost}`);
	}
}

// One job's unsent log lines, cost and progress.
export class UpdateBuffer {
	lines: string[] = []; // as JSON text
	cost: number | null = null;
	progress: { value: unknown } | null = null; // serialized only if it is sent
	nextProgressAt = 0; // the earliest time for the next periodic update
	seq = 0; // number of lines flushed so far
	#droppedLines = 0;

	get isEmpty() {
		return this.lines.length === 0 && this.cost === null && this.progress === null;
	}

	// If the buffer is full, drops the oldest lines, as the server does.
	addLine(text: string): void {
		if (this.lines.push(text) > MAX_BUFFERED_LINES)
			this.#droppedLines += this.lines.splice(0, MAX_BUFFERED_LINES / 10).length;
	}

	// Removes and returns the lines. The notice about dropped ones comes last, or the server might
	// drop it too.
	takeLines(): string[] {
		const lines = this.lines.splice(0);
		const count = this.#droppedLines;
		if (count > 0)
			lines.push(`"jobq: dropped ${count} earlier log lines: the buffer was full"`);
		this.#droppedLines = 0;
		return lines;
	}
}
