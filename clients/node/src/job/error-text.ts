// Formats the error text for a failed attempt, including causes and stack traces.

import { inspect } from 'util';
import type { MaybeObject } from '../db/types';
import { prependSummary } from './error-summary';
import { Discard, RetryIn } from './outcomes';

const MAX_ERROR_BYTES = 8000; // the server truncates errors at 8,192 bytes
// The maximum number of errors to show from a cause chain or an AggregateError.
const MAX_CHAINED_ERRORS = 10;
const MAX_VISITED_CAUSES = 1000; // a getter could generate an infinite chain of causes
const TRUNCATION_MARKER = Buffer.from(' [...] ');
// Only these properties are included. Others, such as request headers, may contain secrets.
export const DETAIL_PROPERTIES = ['code', 'status', 'statusCode', 'detail', 'hint'];

// Joins the parts with newlines. If they exceed maxBytes, the longest parts are truncated in the
// middle, so that one long part can't crowd out the rest.
export function joinTruncated(parts: string[], maxBytes = MAX_ERROR_BYTES): string {
	const texts = parts.filter(Boolean).map((part) => Buffer.from(part.replaceAll('\0', '\\x00')));
	const order = [...texts.keys()].sort((a, b) => texts[a].length - texts[b].length);
	let bytesLeft = maxBytes;
	for (const [done, i] of order.entries()) {
		const share = Math.floor(bytesLeft / (texts.length - done));
		if (texts[i].length > share) {
			const half = (share - TRUNCATION_MARKER.length) >> 1;
			texts[i] = Buffer.concat([
				texts[i].subarray(0, half),
				TRUNCATION_MARKER,
				texts[i].subarray(-half),
			]);
		}
		bytesLeft -= texts[i].length;
	}
	return texts.join('\n');
}

// Escapes the characters that a database's encoding may be unable to represent.
export const toAscii = (text: string) =>
	text.replace(/[^\0-\x7f]/gu, (character) => `\\u{${character.codePointAt(0)!.toString(16)}}`);

// If a cleanup throws while `using` unwinds from another error, returns both, the earlier first.
export function suppressedErrors(thrown: unknown): unknown[] {
	const error = thrown as MaybeObject;
	return error?.name === 'SuppressedError' ? [error.suppressed, error.error] : [];
}

export function directCauses(thrown: unknown): unknown[] {
	const error = thrown as MaybeObject;
	const members: unknown[] = Array.isArray(error?.errors) ? error.errors : [];
	return [...suppressedErrors(error), ...members, error?.cause].filter((cause) => cause != null);
}

// Returns the messages of the error's innermost causes, depth first.
function rootCauses(error: unknown, seen = new Set([error])): string[] {
	return directCauses(error).flatMap((cause) => {
		if (seen.has(cause) || seen.size > MAX_VISITED_CAUSES) return [];
		const nestedRoots = rootCauses(cause, seen.add(cause));
		if (nestedRoots.length > 0) return nestedRoots;
		// Use only a plain object's message, as its other properties tend to vary from job to job.
		const { message, stack } = cause as Partial<Error>;
		return typeof message === 'string' && !stack ? message : errorParts(cause)[0];
	});
}

// Flattens an error, its causes and any aggregated errors into a list. A long list is truncated,
// but keeps the root cause.
function errorChain(error: unknown): unknown[] {
	const found = new Set([error]);
	for (const current of found) {
		if (found.size > MAX_VISITED_CAUSES) break;
		for (const cause of directCauses(current)) found.add(cause);
	}
	const all = [...found];
	return all.length <= MAX_CHAINED_ERRORS
		? all
		: [...all.slice(0, MAX_CHAINED_ERRORS - 1), all.at(-1)];
}

// Splits a thrown value into its message and, if available, its details and stack frames.
function errorParts(thrown: unknown): string[] {
	if (typeof thrown === 'string') return [thrown];
	const error = thrown as MaybeObject;
	if (typeof error?.stack !== 'string') return [inspect(error, { breakLength: Infinity })];
	const message = Error.prototype.toString.call(error);
	// Skip the DETAIL and HINT lines that addHints() has already appended to the message.
	const inMessage = (name: string) =>
		message.includes(`\n${name.toUpperCase()}: ${String(error[name])}`);
	const details = DETAIL_PROPERTIES.filter((name) => error[name] != null && !inMessage(name));
	const frames = error.stack.search(/\n +at /);
	return [
		message,
		details.map((name) => `    ${name}: ${String(error[name])}`).join('\n'),
		frames < 0 ? '' : error.stack.slice(frames + 1),
	];
}

// Formats an error so that the server can store it without truncation. The first line is a summary.
export function errorText(error: unknown, notes: string[] = []): string {
	try {
		const [first, ...causes] = errorChain(error);
		const isExplicit = first instanceof Discard || first instanceof RetryIn;
		const [message, ...details] = isExplicit ? [first.message] : errorParts(first);
		const parts = [...prependSummary(message, rootCauses(error)), ...details];
		for (const [head, ...rest] of causes.map(errorParts)) {
			parts.push(`Caused by: ${head}`, ...rest);
		}
		return joinTruncated([...parts, ...notes]);
	} catch {
		return 'the handler threw a value that cannot be converted to a string';
	}
}
