// Serializes log lines and progress values. People read them, so a part that JSON cannot represent
// becomes text instead of failing the job.

import { inspect, types } from 'util';
import * as json from '../db/json';
import { describeLoss } from '../db/storable';
import { isError } from '../db/values';
import { errorText } from './error-text';

function toReadable(value: unknown, original: unknown): unknown {
	if (value === null && types.isDate(original)) return String(original);
	if (describeLoss(value) === null) return value;
	if (isError(value)) return errorText(value);
	// Don't look inside other objects, such as a Response, whose headers may contain secrets.
	const isCollection = types.isMap(value) || types.isSet(value) || Array.isArray(value);
	return inspect(value, isCollection ? {} : { depth: 0 });
}

export function serializeReadable(value: unknown): string {
	try {
		return json.stringifyWith(value, toReadable) ?? 'null';
	} catch {
		return JSON.stringify(inspect(value)); // it is circular, or has a getter that throws
	}
}
