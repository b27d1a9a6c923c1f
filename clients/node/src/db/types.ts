// Basic types that the whole library shares.

// A Temporal type, if the application's TypeScript settings include Temporal.
type TemporalType<Name extends string> = typeof globalThis extends {
	Temporal: Record<Name, { prototype: infer Type }>;
}
	? Type
	: never;

/** A duration: a number of milliseconds, or a `Temporal.Duration` of days or smaller units. */
export type Milliseconds = number | TemporalType<'Duration'>;

/**
 * A duration: a number of milliseconds, a `Temporal.Duration`, or a PostgreSQL interval such as
 * `'5 minutes'`.
 */
export type Interval = string | number | TemporalType<'Duration'>;

/**
 * A point in time: a `Date`, a `Temporal.Instant`, a `Temporal.ZonedDateTime`, or an ISO 8601
 * string with an offset.
 */
export type Timestamp = Date | string | TemporalType<'Instant'> | TemporalType<'ZonedDateTime'>;

/**
 * An application value whose type jobq cannot know, such as the payload of a job that was looked up
 * by ID. Like the result of `JSON.parse()`, it can be used without a cast.
 */
// eslint-disable-next-line @typescript-eslint/no-explicit-any -- only for public signatures
export type Unchecked = any;

/** A value, or a promise of that value. */
export type Awaitable<T> = T | PromiseLike<T>;

// A value that is inspected by duck typing, such as whatever a handler has thrown.
export type MaybeObject = Record<PropertyKey, unknown> | null | undefined;

// The functions that settle a promise.
export interface Resolvers<T> {
	resolve(value: T): void;
	reject(error: unknown): void;
}
