// A job's checkpoint is stored as a step with a reserved name, which each save replaces.

import * as json from './json';

export const CHECKPOINT_STEP = 'jobq.checkpoint';

// Returns the value's JSON text. Throws a TypeError if JSON would lose data, as it does for a Set,
// because the next run would then resume from the wrong place.
export function checkpointText(value: unknown = null, ...more: unknown[]): string {
	if (more.length > 0)
		throw new TypeError(
			'saveCheckpoint() takes a single value: unlike steps, checkpoints are not named',
		);
	const text = json.stringify(value);
	const change = json.findChange(value, true);
	if (change === null) return json.storable(text!, 'checkpoint');
	const [path, what] = change;
	throw new TypeError(`checkpoint${path} is not JSON-serializable: it is ${what}`);
}
