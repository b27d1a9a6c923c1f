// The type of a value after jobq has stored it as JSON. It mirrors json.ts and
// job/resolve-result.ts.

type JsonValue = string | number | boolean | null | JsonValue[] | { [key: string]: JsonValue };

// Types that JSON cannot represent. Object properties of these types are dropped, and anywhere else
// the value becomes null.
type Omitted = undefined | void | symbol | ((...args: never) => unknown);

// Types that JSON.stringify() serializes as an empty object.
type Opaque = ReadonlyMap<unknown, unknown> | ReadonlySet<unknown> | RegExp | ArrayBuffer;

type StoredKey<T, Key extends keyof T> = Key extends symbol
	? never
	: unknown extends T[Key]
		? Key
		: T[Key] extends Omitted
			? never
			: Key;

type StoredProperty<T> = T extends Omitted ? undefined : Jsonified<T>;

// Only tuples are mapped, because mapping a recursive array type would never terminate.
type StoredArray<T extends readonly unknown[]> = T[number][] extends T
	? Jsonified<T[number]>[]
	: { [Index in keyof T]: Jsonified<T[Index]> };

/**
 * What remains of a `T` after it has been stored as JSON. A `Date` becomes a string, `undefined`
 * becomes `null`, methods disappear, and a `Map` or `Set` becomes an empty object. A `bigint`
 * becomes a number unless that would lose precision.
 *
 * TypeScript cannot tell a getter from a property, so a class's getters and an `Error`'s message
 * remain in the type although they are not stored.
 */
// prettier-ignore
export type Jsonified<T> =
	unknown extends T ? T :
	T extends JsonValue ? T :
	T extends PromiseLike<infer Value> ? Jsonified<Value> :
	T extends { toJSON(): infer Value } ? Jsonified<Value> :
	T extends bigint ? number | bigint :
	T extends Omitted ? null :
	T extends Opaque ? Record<never, never> :
	T extends ArrayBufferView ? Record<number, number> :
	T extends readonly unknown[] ? StoredArray<T> :
	{ [Key in keyof T as StoredKey<T, Key>]: StoredProperty<T[Key]> };
