// Serializes log lines and progress values. People read them, so a part that JSON cannot represent
// becomes text instead of failing the job.

import { inspect, types } from 'util';
import * as json from '../db/json';
import { describeLoss } from '../db/storable';
import { isError } from '../db/values';
import { errorText } from './error-text';

const MAX_PLAIN_DEPTH = 10;

function toReadable(value: unknown, original: unknown): unknown {
	if (value === null && types.isDate(original)) return String(original);
	if (describeLoss(value) === null) return value;
	if (isError(value)) return errorText(value);
	// Don't look inside other objects, such as a Response, whose headers may contain secrets.
	const isCollection = types.isMap(value) || types.isSet(value) || Array.isArray(value);
	return inspect(value, isCollection ? {} : { depth: 0 });
}

// Returns whether toReadable() would leave every part of the value alone. depth limits the search,
// which also stops it at a cycle.
function isPlainJson(value: unknown, depth: number): boolean {
	if (describeLoss(value, 'exact') !== null) return false;
	if (typeof value !== 'object' || value === null) return true;
	const members = Array.isArray(value) ? value : Object.values(value);
	return depth > 0 && members.every((member) => isPlainJson(member, depth - 1));
}

export function serializeReadable(value: unknown): string {
	if (typeof value === 'string') return JSON.stringify(value);
	try {
		// JSON.stringify() is several times slower with a replacer.
		if (isPlainJson(value, MAX_PLAIN_DEPTH)) return json.stringify(value)!;
		return json.stringifyWith(value, toReadable) ?? 'null';
	} catch {
		return JSON.stringify(inspect(value)); // it is circular, or has a getter that throws
	}
}
