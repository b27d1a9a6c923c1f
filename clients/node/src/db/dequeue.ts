// Parses the response of jobq._dequeue_any().

import * as json from './json';

// A claimed job. Durations are in milliseconds.
export type ClaimRow = [
	id: string,
	token: string,
	name: string,
	payload: unknown,
	attempt: number,
	maxAttempts: number,
	lease: number,
	timeout: number | null,
	queue: string,
	groupKey: string | null,
	headers: Record<string, unknown> | null,
	steps: Record<string, unknown> | null,
	priority: number,
	enqueuedAt: number,
	attemptsUsed: number,
	flags: number,
	round: number,
	lastWait: string | null,
];

// The bits of a ClaimRow's flags.
export const CRASH_USES_ATTEMPT = 1;
export const IS_CHILD = 2;
export const HAS_FINISHED_WAITS = 4;
export const IS_BATCH_MEMBER = 8;
export const HAS_HANDLER_TIMEOUT = 16;
export const HAS_QUEUE_TIMEOUT = 32;

export type ClaimResponse = [elapsed: number, ...rows: ClaimRow[]];

const PAYLOAD_INDEX = 3; // index into ClaimRow
const LARGE_JOB_CHARS = 2000; // payloads are parsed lazily for jobs of at least this size

// A payload that is parsed only when its job starts. By then, the worker has sent its next claim,
// so parsing overlaps with the server's work.
export class RawPayload {
	constructor(readonly text: string) {}
}

// Parses a claim response. In the result, elapsed is how many milliseconds the server took to find
// the first job, and rows has one array of fields per job. Large payloads are left unparsed, as
// RawPayload objects. Small ones are parsed right away, because a single pass is faster.
export function parseClaim(text: string): { elapsed: number; rows: ClaimRow[] } {
	// Newlines appear only before jobs, and tabs only between their fields.
	const lines = text.split('\n');
	const payloads = new Map<number, RawPayload>();
	for (let i = 1; i < lines.length; i++) {
		if (lines[i].length < LARGE_JOB_CHARS) continue;
		const fields = lines[i].split('\t');
		payloads.set(i, new RawPayload(fields[PAYLOAD_INDEX].slice(0, -','.length)));
		fields[PAYLOAD_INDEX] = 'null,';
		lines[i] = fields.join('');
	}
	const [elapsed, ...rows] = json.parse<ClaimResponse>(
		payloads.size === 0 ? text : lines.join(''),
	);
	for (const [line, payload] of payloads) rows[line - 1][PAYLOAD_INDEX] = payload;
	return { elapsed, rows };
}
