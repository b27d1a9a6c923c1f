// The options of calls, and how they become arguments of SQL functions.

import type { SqlValue } from './database';
import { stringify, ensureStorable } from './json';
import { checkObject, unknownOptionError } from './option-names';
import {
	throwInvalid,
	textParam,
	integerParam,
	booleanParam,
	intervalParam,
	timestampParam,
	arrayConverter,
} from './values';

function jsonbParam(value: unknown, option: string): string {
	return ensureStorable(stringify(value) ?? throwInvalid(value, option, 'a JSON value'), option);
}

// How a value of each type of SQL becomes text.
const PARAM_CONVERTERS = {
	text: textParam,
	int: integerParam,
	bigint: integerParam,
	boolean: booleanParam,
	interval: intervalParam,
	timestamptz: timestampParam,
	jsonb: jsonbParam,
	'text[]': arrayConverter(textParam),
	'int[]': arrayConverter(integerParam),
	'bigint[]': arrayConverter(integerParam),
};

type SqlType = keyof typeof PARAM_CONVERTERS;

// Maps each option of a call to its SQL argument.
export type OptionTable = Record<string, [name: string, type: SqlType]>;

type SqlArgument = [name: string, type: SqlType, text: string];

// Takes the options by their types. Gives each one the name of its SQL argument, and its type.
export function defineOptions(byType: Partial<Record<SqlType, string[]>>): OptionTable {
	const sqlName = (option: string) =>
		option.replace(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`);
	return Object.fromEntries(
		Object.entries(byType).flatMap(([type, options]) =>
			options.map((option) => [option, [sqlName(option), type as SqlType]]),
		),
	);
}

export const ENQUEUE_OPTIONS = defineOptions({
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

export const SCHEDULE_OPTIONS = defineOptions({
	text: ['name', 'timezone', 'missed', 'overlap', 'groupKey', 'onConflict'],
	int: ['priority', 'maxAttempts', 'cost'],
	interval: ['timeout', 'expiresIn', 'jitter'],
	jsonb: ['headers'],
	boolean: ['enabled'],
});

// A test compares these with the arguments of jobq.create_queue().
export const QUEUE_OPTIONS = defineOptions({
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
export function toSqlArguments(options: object, known: OptionTable): SqlArgument[] {
	const entries = Object.entries(options).filter(([, value]) => value !== undefined);
	return entries.flatMap(([option, value]: [string, unknown]) => {
		if (!Object.hasOwn(known, option)) throw unknownOptionError(option, Object.keys(known));
		const [name, type] = known[option];
		return value === null ? [] : [[name, type, PARAM_CONVERTERS[type](value, option)]];
	});
}

// Throws unless the options are an object without null values. For calls in which an ignored option
// would affect more jobs than intended, or keep a value that the caller meant to clear.
export function rejectNullOptions(options: unknown): void {
	checkObject(options);
	for (const [option, value] of Object.entries(options)) {
		if (value === null) throw new TypeError(`${option} cannot be null: omit it instead`);
	}
}

// Appends the options that are given to the arguments of a call, as "name => $n".
export function appendNamedArguments(
	args: string,
	values: SqlValue[],
	options: object,
	known: OptionTable,
): string {
	checkObject(options);
	let call = args;
	for (const [name, type, value] of toSqlArguments(options, known)) {
		values.push(value);
		call += `, ${name} => $${values.length}::text::${type}`;
	}
	return call;
}

// Returns the options of one job that are given, as the object that jobq._enqueue() and
// jobq.spawn() take.
export function encodeJobOptions({
	headers,
	...options
}: {
	headers?: unknown;
}): Record<string, unknown> {
	// Half of a surrogate pair is replaced, as drivers do it. The server would refuse its escape.
	const toEntry = ([name, , value]: SqlArgument) =>
		[name, Buffer.from(value).toString()] as const;
	const entries = toSqlArguments(options, ENQUEUE_OPTIONS).map(toEntry);
	if (headers == null) return Object.fromEntries(entries);
	jsonbParam(headers, 'headers'); // validates them
	return { ...Object.fromEntries(entries), headers };
}
