// A job's checkpoint is stored as a step with a reserved name, which each save replaces.

import * as json from '../db/json';

export const CHECKPOINT_STEP = 'jobq.checkpoint';

// Returns the value's JSON text. Throws a TypeError if JSON would lose data, as it does for a Set,
// because the next run would then resume from the wrong place.
export function serializeCheckpoint(value: unknown = null, ...extra: unknown[]): string {
	if (extra.length > 0)
		throw new TypeError(
			'saveCheckpoint() takes a single value: unlike steps, checkpoints are not named',
		);
	const text = json.stringify(value);
	const lossy = json.findLossyValue(value, true);
	if (lossy === null) return json.ensureStorable(text!, 'checkpoint');
	const [path, description] = lossy;
	throw new TypeError(`checkpoint${path} is not JSON-serializable: it is ${description}`);
}
