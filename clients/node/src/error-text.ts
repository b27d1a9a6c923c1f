// The text that is stored with a failed attempt: the error, its causes, and their stacks.

import { inspect } from 'util';
import { summarized } from './error-summary';
import { withHints } from './hints';
import { Discard, RetryIn } from './outcomes';
import type { MaybeObject } from './types';

const MAX_BYTES = 8000; // the server cuts an error after 8,192 bytes
const MAX_ERRORS = 10; // of a chain or an AggregateError
const MAX_VISITED = 1000; // a getter can make up causes without end
const GAP = Buffer.from(' [...] ');
// Other members can have secrets, such as the headers of a request.
export const DETAILS = ['code', 'status', 'statusCode', 'detail', 'hint'];

// Joins the parts as lines. The longest lose their middle, so that none pushes out another.
export function fit(parts: string[]): string {
	const texts = parts.filter(Boolean).map((part) => Buffer.from(part.replaceAll('\0', '\\x00')));
	const order = [...texts.keys()].sort((a, b) => texts[a].length - texts[b].length);
	let room = MAX_BYTES;
	for (const [done, i] of order.entries()) {
		const share = Math.floor(room / (texts.length - done));
		if (texts[i].length > share) {
			const half = (share - GAP.length) >> 1;
			texts[i] = Buffer.concat([texts[i].subarray(0, half), GAP, texts[i].subarray(-half)]);
		}
		room -= texts[i].length;
	}
	return texts.join('\n');
}

function causesOf(thrown: unknown): unknown[] {
	const error = thrown as MaybeObject;
	const members: unknown[] = Array.isArray(error?.errors) ? error.errors : [];
	return [...members, error?.cause].filter((cause) => cause != null);
}

// Returns the messages of the error's innermost causes, depth first.
function rootCauses(error: unknown, seen = new Set([error])): string[] {
	return causesOf(error).flatMap((cause) => {
		if (seen.has(cause) || seen.size > MAX_VISITED) return [];
		const deeper = rootCauses(cause, seen.add(cause));
		if (deeper.length > 0) return deeper;
		// A plain object's other properties tend to differ from job to job.
		const { message, stack } = cause as Partial<Error>;
		return typeof message === 'string' && !stack ? message : describe(cause)[0];
	});
}

// The error, the members of an AggregateError, and the causes. Of a long chain, the root is kept.
function withCauses(error: unknown): unknown[] {
	const found = new Set([error]);
	for (const one of found) {
		if (found.size > MAX_VISITED) break;
		for (const cause of causesOf(one)) found.add(cause);
	}
	const all = [...found];
	return all.length <= MAX_ERRORS ? all : [...all.slice(0, MAX_ERRORS - 1), all.at(-1)];
}

// What a thrown value says, and where it was thrown.
function describe(thrown: unknown): string[] {
	if (typeof thrown === 'string') return [thrown];
	const error = thrown as MaybeObject;
	if (typeof error?.stack !== 'string') return [inspect(error, { breakLength: Infinity })];
	const details = DETAILS.filter((name) => error[name] != null);
	const frames = error.stack.search(/\n +at /);
	return [
		Error.prototype.toString.call(error),
		details.map((name) => `    ${name}: ${String(error[name])}`).join('\n'),
		frames < 0 ? '' : error.stack.slice(frames + 1),
	];
}

// A text that the server accepts and does not cut. Its first line says what has happened.
export function errorText(error: unknown): string {
	try {
		const [first, ...causes] = withCauses(error);
		const deliberate = first instanceof Discard || first instanceof RetryIn;
		const [message, ...details] = deliberate ? [first.message] : describe(first);
		const parts = [...summarized(message, rootCauses(error)), ...details];
		for (const [head, ...rest] of causes.map(describe)) {
			parts.push(`Caused by: ${head}`, ...rest);
		}
		return fit(parts);
	} catch {
		return 'the handler threw a value that cannot be converted to a string';
	}
}

function messageOf(thrown: unknown): string {
	const error = thrown as Partial<AggregateError> | undefined;
	return error?.message || error?.errors?.map(messageOf).join('; ') || String(thrown);
}

// For the log: the message of an error of the server or the network, with its detail and hint.
export function reasonOf(thrown: unknown): string {
	return withHints(messageOf(thrown), thrown);
}
