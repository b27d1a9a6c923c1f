// Encodes step results and checkpoints. Only the handler that saved them reads them back, so unlike
// payloads and job results, they can use tags for values that JSON would change.

import { isDate } from 'util/types';
import * as json from '../db/json';
import { UnstorableValue, serializeValue } from '../db/storable';

const DATE_TAG = 'jobq_date'; // {"jobq_date": "2030-01-31T09:00:00.000Z"}
const ROWS_TAG = 'jobq_rows'; // {"jobq_rows": [], "count": 3}

// postgres.js returns an array with a hidden count. That is all there is to an UPDATE's result.
function tagArray(rows: unknown[] & { count?: unknown }): unknown {
	const { count } = rows;
	return typeof count === 'number' ? { [ROWS_TAG]: [...rows], count } : rows;
}

// Returns a value's JSON text. The arguments are those of serializeValue().
export function serializeSaved(value: unknown, name: string, advice?: string): string {
	return serializeValue(value, name, advice, (part, original) => {
		if (isDate(original)) return { [DATE_TAG]: new Date(original).toJSON() };
		if (typeof part !== 'object' || part === null) return part;
		if (Array.isArray(part)) return tagArray(part);
		if (!(DATE_TAG in part || ROWS_TAG in part)) return part;
		throw new UnstorableValue(
			`${name} is not JSON-serializable: it has the key ` +
				`"${DATE_TAG in part ? DATE_TAG : ROWS_TAG}", which jobq reserves`,
		);
	});
}

function untag(object: Record<string, unknown>): unknown {
	const { [DATE_TAG]: date, [ROWS_TAG]: rows, count } = object;
	if (typeof date === 'string') return new Date(date);
	if (!Array.isArray(rows)) return object;
	return Object.defineProperty(rows, 'count', { value: count, writable: true });
}

// Returns what the handler sees of a parsed value, as a copy. The first run must see exactly what a
// replay will see, so keys are in jsonb's order.
export const restoreSaved = (stored: unknown) => json.sortKeys(stored, untag);
