// A job's checkpoint is stored as a step with a reserved name, which each save replaces.

import { serializeValue } from '../db/storable';

export const CHECKPOINT_STEP = 'jobq.checkpoint';

// Returns the JSON text for the arguments of job.saveCheckpoint().
export function serializeCheckpoint(value?: unknown, ...extra: unknown[]): string {
	if (extra.length > 0)
		throw new TypeError(
			'saveCheckpoint() takes a single value: unlike steps, checkpoints are not named',
		);
	return serializeValue(value, 'checkpoint');
}
