// Validates arguments and converts them to text for the server. Each function throws a TypeError
// that names the invalid option. Validation happens here because a server error would abort the
// application's transaction, and String() accepts anything.

import { inspect, types } from 'util';
import { arrayLiteral } from './database';
import type { MaybeObject, Milliseconds } from './types';

const YEAR_MS = 365.25 * 24 * 60 * 60 * 1000;

// ISO 8601 with an offset. The server would read anything else in its own time zone and date style.
const TIME_WITH_OFFSET = /^\d{4}-\d\d-\d\d[T ]\d\d:\d\d(:\d\d(\.\d+)?)?(Z|[+-]\d\d(:?\d\d)?)$/i;

// Detects a timestamp that was passed instead of a duration. This is an easy mistake, because
// BullMQ's moveToDelayed() takes Date.now() + delay. The 50-year minimum avoids false positives
// when a test fakes the clock.
const looksLikeTimestamp = (ms: number) => ms > 50 * YEAR_MS && Math.abs(ms - Date.now()) < YEAR_MS;

// instanceof is not enough: under some test runners, Node.js's own errors come from another realm.
export const isError = (value: unknown): value is Error =>
	value instanceof Error || Error.isError(value);

// Returns the name of a Temporal value's class. The tag also works for a polyfill or another realm.
export function temporalClass(value: unknown): string | undefined {
	const tag = (value as MaybeObject)?.[Symbol.toStringTag];
	return typeof tag === 'string' ? /^Temporal\.(\w+)$/.exec(tag)?.[1] : undefined;
}

const isDuration = (value: unknown): value is Temporal.Duration =>
	temporalClass(value) === 'Duration';

const isTemporalTime = (value: unknown): value is Temporal.Instant | Temporal.ZonedDateTime =>
	['Instant', 'ZonedDateTime'].includes(temporalClass(value) ?? '');

export function throwInvalid(value: unknown, option: string, expected: string): never {
	if (types.isPromise(value)) {
		const advice = expected.includes('function')
			? 'wrap the call in an arrow function'
			: 'await it first';
		throw new TypeError(`${option} must be ${expected}, not a Promise: ${advice}`);
	}
	// Show only an object's class, because it may be a payload or part of one.
	throw new TypeError(`${option} must be ${expected}, not ${inspect(value, { depth: -1 })}`);
}

// Throws if a public function was called with more arguments than it has parameters. They are
// usually options that the caller expects to have an effect.
export function checkArgumentCount(name: string, count: number, max: number): void {
	if (count <= max) return;
	const limit = max === 0 ? 'no arguments' : `at most ${max} argument${max === 1 ? '' : 's'}`;
	throw new TypeError(`${name}() takes ${limit}, but got ${count}`);
}

// Like checkArgumentCount() for a function with one parameter, which may be passed to Array.map().
export function checkSingleArgument(name: string, extra: unknown[]): void {
	const isMapCallback = typeof extra[0] === 'number' && Array.isArray(extra[1]);
	if (!isMapCallback) checkArgumentCount(name, extra.length + 1, 1);
}

export function checkFunction(value: unknown, option: string, expected = 'a function'): void {
	if (typeof value !== 'function') throwInvalid(value, option, expected);
}

export function checkSignal(signal: AbortSignal | undefined): void {
	if (signal != null && typeof signal.aborted !== 'boolean') {
		throwInvalid(signal, 'signal', 'an AbortSignal');
	}
}

export function checkChoice<T>(value: T, option: string, choices: readonly T[]): void {
	if (!choices.includes(value)) throwInvalid(value, option, `one of ${choices.join(', ')}`);
}

export function textParam(value: unknown, option: string): string {
	if (typeof value === 'string') {
		if (value.includes('\0')) throw new TypeError(`${option} must be free of NUL characters`);
		return value;
	}
	if (Number.isFinite(value) || typeof value === 'bigint') return String(value);
	return throwInvalid(value, option, 'a string or a number');
}

export function integerParam(value: unknown, option: string): string {
	if (Number.isInteger(value) || typeof value === 'bigint') return String(value);
	if (typeof value === 'string' && /^-?\d+$/.test(value)) return value;
	return throwInvalid(value, option, 'an integer');
}

// Accepts null, so that the result of findJob() can be passed on without a check.
export function jobIdParam(value: unknown): string | null {
	const id = value === null ? null : integerParam(value, 'the job ID');
	if (!id?.startsWith('-')) return id;
	throw new TypeError(
		`${id} is an outbox ID, not a job ID: look up its job_id in the jobq.outbox table on the ` +
			'jobq server',
	);
}

export function booleanParam(value: unknown, option: string): string {
	return typeof value === 'boolean'
		? String(value)
		: throwInvalid(value, option, 'true or false');
}

// Converts a Temporal.Duration, and leaves any other value for the caller to validate.
export function toMilliseconds(value: Milliseconds, option: string): number {
	if (!isDuration(value)) return value;
	if (value.years || value.months || value.weeks)
		throw new RangeError(`${option} cannot have years, months or weeks: use smaller units`);
	return value.total('milliseconds');
}

// Accepts a number of milliseconds, a Temporal.Duration or a PostgreSQL interval string.
export function intervalParam(value: unknown, option: string): string {
	if (typeof value === 'number' && Number.isFinite(value)) {
		if (looksLikeTimestamp(value))
			throwInvalid(value, option, 'a duration (subtract Date.now())');
		return `${value} ms`;
	}
	if (isDuration(value)) {
		// Not toString(), because the server can't parse a negative ISO 8601 duration.
		const { years, months, weeks, days } = value;
		const ms = value.with({ years: 0, months: 0, weeks: 0, days: 0 }).total('milliseconds');
		return `${years * 12 + months} months ${weeks * 7 + days} days ${ms} ms`;
	}
	if (option === 'delay' && (types.isDate(value) || isTemporalTime(value))) {
		const given = types.isDate(value) ? 'Date' : `Temporal.${temporalClass(value)}`;
		throw new TypeError(
			`delay must be a duration, not a ${given}: use runAt to run a job at a specific time`,
		);
	}
	if (typeof value !== 'string' || value === '') {
		throwInvalid(value, option, "an interval such as '30 s', or a number of milliseconds");
	}
	// Reject numeric strings, such as environment variables. PostgreSQL would read them as seconds.
	if (Number(value)) {
		throw new TypeError(
			`${option} '${value}' has no unit: add one, as in '30 s', or pass a number of ` +
				'milliseconds',
		);
	}
	return value;
}

export function timestampParam(value: unknown, option: string): string {
	if (isTemporalTime(value)) return ('toInstant' in value ? value.toInstant() : value).toJSON();
	const text = typeof value === 'string' ? value : (value as Partial<Date> | null)?.toJSON?.();
	if (typeof text === 'string' && (types.isDate(value) || TIME_WITH_OFFSET.test(text)))
		return text;
	const expected =
		'a Temporal.Instant, a Temporal.ZonedDateTime, a Date or an ISO 8601 time with an ' +
		"offset, such as '2030-01-31T09:00+01:00'";
	return throwInvalid(value, option, expected);
}

// Parses a nullable timestamp from the server's JSON.
export function toDate(value: string): Date;
export function toDate(value: string | null): Date | null;
export function toDate(value: string | null): Date | null {
	return value ? new Date(value) : null;
}

type Converter = (value: unknown, option: string) => string | null;

// Builds an array converter from an element converter. Null elements are allowed.
export const arrayConverter = (element: Converter) => (values: unknown, option: string) => {
	if (!Array.isArray(values)) throwInvalid(values, option, 'an array');
	const itemLabel = `each item in ${option}`;
	return arrayLiteral(values.map((value) => (value === null ? null : element(value, itemLabel))));
};
