// Converts API options to SQL function arguments.

import { checkObject, unknownOptionError } from './check-options';
import type { SqlValue } from './database';
import { serializeValue } from './storable';
import {
	textParam,
	integerParam,
	booleanParam,
	intervalParam,
	timestampParam,
	arrayConverter,
} from './values';

// For each SQL type, the function that validates a value and converts it to text.
const PARAM_CONVERTERS = {
	text: textParam,
	int: integerParam,
	bigint: integerParam,
	boolean: booleanParam,
	interval: intervalParam,
	timestamptz: timestampParam,
	jsonb: serializeValue,
	'text[]': arrayConverter(textParam),
	'int[]': arrayConverter(integerParam),
	'bigint[]': arrayConverter(integerParam),
};

export type SqlType = keyof typeof PARAM_CONVERTERS;

// Maps each option name to the name and type of its SQL argument.
export type OptionTable = Record<string, [name: string, type: SqlType]>;

export type SqlArgument = [name: string, type: SqlType, text: string];

export const sqlName = (option: string) =>
	option.replace(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`);

// Builds an OptionTable from option names grouped by SQL type.
export function defineOptions(byType: Partial<Record<SqlType, string[]>>): OptionTable {
	return Object.fromEntries(
		Object.entries(byType).flatMap(([type, options]) =>
			options.map((option) => [option, [sqlName(option), type as SqlType]]),
		),
	);
}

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

// Converts options to SQL arguments, skipping null and undefined. Throws for an unknown option.
export function toSqlArguments(options: object, known: OptionTable): SqlArgument[] {
	const entries = Object.entries(options).filter(([, value]) => value !== undefined);
	return entries.flatMap(([option, value]: [string, unknown]) => {
		if (!Object.hasOwn(known, option)) throw unknownOptionError(option, Object.keys(known));
		const [name, type] = known[option];
		return value === null ? [] : [[name, type, PARAM_CONVERTERS[type](value, option)]];
	});
}

// Throws unless options is an object with no null values. Use this where ignoring a null would
// affect more jobs than intended, or keep a value that the caller meant to clear.
export function rejectNullOptions(options: unknown): void {
	checkObject(options);
	for (const [option, value] of Object.entries(options)) {
		if (value === null) throw new TypeError(`${option} cannot be null: omit it instead`);
	}
}

// Appends "name => $n" to args for each option that is set, and pushes its value onto values.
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
