// Encodes and decodes JSON. storable.ts checks that a value survives the round trip.
//
// Integers that a number cannot hold exactly are decoded as bigint. Large numbers are therefore
// written with a fraction, which PostgreSQL preserves, so that they come back as numbers.

import { randomUUID } from 'crypto';

// Writing out \d 16 times is faster than \d{16}, because it lets the regex engine skip ahead
// instead of examining every character.
const SIXTEEN_DIGITS = new RegExp('\\d'.repeat(16));
// Matches integers of 9e15 and above, which is just below Number.MAX_SAFE_INTEGER. We can't simply
// match 16 digits: every claim contains microsecond timestamps of that length, and would take the
// slow path.
const LONG_INTEGER = /(?:^|[\s,:[])-?(?:9\d{15}|\d{17})/;
const ESCAPE_QUOTE_OR_NUMBER = /\\.|"|-?\d[\d.e+-]*/g;
const BIGINT_MARKER = `bigint ${randomUUID()} `; // prefix for bigints encoded as strings
const QUOTED_BIGINT = new RegExp(`"${BIGINT_MARKER}(-?\\d+)"`, 'g');

const hasLongInteger = (text: string) => SIXTEEN_DIGITS.test(text) && LONG_INTEGER.test(text);
export const exceedsSafeInteger = (token: string | bigint) =>
	Math.abs(Number(token)) > Number.MAX_SAFE_INTEGER;

// Replaces each number outside the safe integer range with replace(number). We track quotes by
// hand, because a regex that matched whole strings would overflow the stack on millions of escapes.
function replaceUnsafeNumbers(text: string, replace: (number: string) => string): string {
	let inString = false;
	return text.replace(ESCAPE_QUOTE_OR_NUMBER, (token) => {
		if (token === '"') inString = !inString;
		return !inString && exceedsSafeInteger(token) ? replace(token) : token;
	});
}

// Like JSON.parse(), but decodes large integers as bigint. The result is not validated against T.
export function parse<T = unknown>(text: string): T {
	if (!hasLongInteger(text)) return JSON.parse(text) as T;
	const marked = replaceUnsafeNumbers(text, (n) =>
		/^-?\d+$/.test(n) ? `"${BIGINT_MARKER}${n}"` : n,
	);
	return JSON.parse(marked, (_, value: unknown) =>
		typeof value === 'string' && value.startsWith(BIGINT_MARKER)
			? BigInt(value.slice(BIGINT_MARKER.length))
			: value,
	) as T;
}

// Returns a copy of a parsed JSON value, with object keys in the order in which jsonb stores them:
// shortest first.
export function sortKeys(value: unknown): unknown {
	if (typeof value !== 'object' || value === null) return value;
	if (Array.isArray(value)) return value.map(sortKeys);
	const entries = Object.entries(value).sort(
		([a], [b]) => Buffer.byteLength(a) - Buffer.byteLength(b) || (a < b ? -1 : 1),
	);
	return Object.fromEntries(entries.map(([key, member]) => [key, sortKeys(member)]));
}

function markLargeFloats(text: string | undefined): string | undefined {
	if (text === undefined || !(hasLongInteger(text) || text.includes('e+'))) return text;
	return replaceUnsafeNumbers(text, (n) => `${BigInt(Number(n))}.0`);
}

// Like stringify(), but passes each nested value through replace(), along with what that value was
// before its toJSON() was called.
export function stringifyWith(
	value: unknown,
	replace: (part: unknown, original: unknown) => unknown,
): string | undefined {
	function mark(this: Record<string, unknown>, key: string, part: unknown) {
		return typeof part === 'bigint' ? `${BIGINT_MARKER}${part}` : replace(part, this[key]);
	}
	return markLargeFloats(JSON.stringify(value, mark))?.replace(QUOTED_BIGINT, '$1');
}

// Serializes a value, with support for bigint. Like JSON.stringify(), it returns undefined if the
// value is undefined or a function.
export function stringify(value: Record<string, unknown>): string;
export function stringify(value: unknown): string | undefined;
export function stringify(value: unknown): string | undefined {
	try {
		return markLargeFloats(JSON.stringify(value));
	} catch {
		return stringifyWith(value, (part) => part);
	}
}
