// Validates and holds what a handler passes to job.log(), job.setCost() and job.progress(), until
// the worker sends it.

import { inspect, types } from 'util';
import * as json from '../db/json';
import { isError } from '../db/values';
import { errorText } from './error-text';

const MAX_BUFFERED_LINES = 100000; // per job

// Converts errors, maps and sets to text, because JSON.stringify() would turn them into {}.
function toLoggable(value: unknown): unknown {
	if (typeof value !== 'object') return value;
	if (isError(value)) return errorText(value);
	return types.isMap(value) || types.isSet(value) ? inspect(value) : value;
}

// Returns the JSON text for the arguments of job.log().
export function serializeLogLine(values: unknown[]): string {
	if (values.length > 1) {
		throw new TypeError(
			'job.log() takes one value: to log several, wrap them in an array or an object',
		);
	}
	return json.stringifyWith(values[0], toLoggable) ?? 'null';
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

	get isEmpty() {
		return this.lines.length === 0 && this.cost === null && this.progress === null;
	}

	// If the buffer is full, drops the oldest lines, as the server does.
	addLine(text: string): void {
		if (this.lines.push(text) > MAX_BUFFERED_LINES)
			this.lines.splice(0, MAX_BUFFERED_LINES / 10);
	}
}
