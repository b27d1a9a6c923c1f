// The options of calls, and how they become arguments of SQL functions.

import type { SqlValue } from './database';
import { stringify, storable } from './json';
import { checkObject, unknownOption } from './option-names';
import { refuse, text, integer, boolean, interval, time, arrayOf } from './values';

function jsonb(value: unknown, option: string): string {
	return storable(stringify(value) ?? refuse(value, option, 'a JSON value'), option);
}

// How a value of each type of SQL becomes text.
const TO_TEXT = {
	text,
	int: integer,
	bigint: integer,
	boolean,
	interval,
	timestamptz: time,
	jsonb,
	'text[]': arrayOf(text),
	'int[]': arrayOf(integer),
	'bigint[]': arrayOf(integer),
};

type SqlType = keyof typeof TO_TEXT;

// Maps each option of a call to its SQL argument.
export type OptionTable = Record<string, [name: string, type: SqlType]>;

type SqlArgument = [name: string, type: SqlType, text: string];

// Takes the options by their types. Gives each one the name of its SQL argument, and its type.
export function optionsOf(byType: Partial<Record<SqlType, string[]>>): OptionTable {
	const sqlName = (option: string) =>
		option.replace(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`);
	return Object.fromEntries(
		Object.entries(byType).flatMap(([type, options]) =>
			options.map((option) => [option, [sqlName(option), type as SqlType]]),
		),
	);
}

export const ENQUEUE = optionsOf({
	int: ['priority', 'maxAttempts', 'cost'],
	interval: ['delay', 'timeout', 'expiresIn', 'uniqueFor', 'maxDelay', 'groupLease'],
	timestamptz: ['runAt'],
	text: ['groupKey', 'uniqueKey', 'onConflict', 'afterDead'],
	jsonb: ['headers'],
	bigint: ['batch'],
	'text[]': ['groupKeys', 'uniqueKeys'],
	'int[]': ['costs'],
	'bigint[]': ['after'],
});

export const SCHEDULE = optionsOf({
	text: ['name', 'timezone', 'missed', 'overlap', 'groupKey', 'onConflict'],
	int: ['priority', 'maxAttempts', 'cost'],
	interval: ['timeout', 'expiresIn', 'jitter'],
	jsonb: ['headers'],
	boolean: ['enabled'],
});

// A test compares these with the arguments of jobq.create_queue().
export const QUEUE = optionsOf({
	int: [
		...['maxAttempts', 'concurrency', 'groupConcurrency', 'rateLimit', 'rateBurst'],
		...['groupRateLimit', 'maxPayloadBytes', 'isolateAbove', 'alertDead'],
	],
	interval: [
		...['lease', 'groupLease', 'timeout', 'backoffBase', 'backoffCap', 'rateInterval'],
		...['groupRateInterval', 'keepCompleted', 'keepDead', 'alertDeadInterval'],
	],
	text: [
		...['backoff', 'deadLetterQueue', 'limitName'],
		...['onRetry', 'onDead', 'onCrash', 'onConflict'],
	],
	boolean: ['notify', 'aging', 'keepPayload'],
	'text[]': ['events'],
});

// Returns the options that are given, each as [the name of the SQL argument, its type, its text].
export function argumentsOf(options: object, known: OptionTable): SqlArgument[] {
	const given = Object.entries(options).filter(([, value]) => value !== undefined);
	return given.flatMap(([option, value]: [string, unknown]) => {
		if (!Object.hasOwn(known, option)) throw unknownOption(option, Object.keys(known));
		const [name, type] = known[option];
		return value === null ? [] : [[name, type, TO_TEXT[type](value, option)]];
	});
}

// Throws unless the options are an object without null values. For calls in which an ignored option
// would affect more jobs than intended, or keep a value that the caller meant to clear.
export function refuseNull(options: unknown): void {
	checkObject(options);
	for (const [option, value] of Object.entries(options)) {
		if (value === null) throw new TypeError(`${option} cannot be null: omit it instead`);
	}
}

// Appends the options that are given to the arguments of a call, as "name => $n".
export function callWith(
	args: string,
	values: SqlValue[],
	options: object,
	known: OptionTable,
): string {
	checkObject(options);
	let call = args;
	for (const [name, type, value] of argumentsOf(options, known)) {
		values.push(value);
		call += `, ${name} => $${values.length}::text::${type}`;
	}
	return call;
}

// Returns the options of one job that are given, as the object that jobq._enqueue() and
// jobq.spawn() take.
export function describeJob({
	headers,
	...options
}: {
	headers?: unknown;
}): Record<string, unknown> {
	// Half of a surrogate pair is replaced, as drivers do it. The server would refuse its escape.
	const member = ([name, , value]: SqlArgument) => [name, Buffer.from(value).toString()] as const;
	const given = argumentsOf(options, ENQUEUE).map(member);
	if (headers == null) return Object.fromEntries(given);
	jsonb(headers, 'headers'); // validates them
	return { ...Object.fromEntries(given), headers };
}
