// Finds stored values that only a newer version of the library can read. A worker releases such a
// job, as if it had no handler for it. Payloads belong to the application, so we never look there.

import { isCheckpointName } from '../job/checkpoint';
import { CHILDREN_PREFIX } from '../job/child-jobs';
import { joinTruncated } from '../job/error-text';
import { FAILURE_PREFIX } from '../job/final-failures';
import type { ChildOutcome } from '../job/outcomes';
import { hasTag, hasUnknownTag } from '../job/saved-value';

type Members = Record<string, unknown> | null;

const tooOldFor = (what: string) => joinTruncated([`its jobq library is too old to read ${what}`]);

function isKnownStep(name: string): boolean {
	if (!name.startsWith('jobq.') || isCheckpointName(name)) return true;
	return name.startsWith(CHILDREN_PREFIX) || name.startsWith(FAILURE_PREFIX);
}

// Returns why this worker cannot start the job, or null if it can.
export function unreadableReason(steps: Members, headers: Members): string | null {
	for (const name in steps)
		if (!isKnownStep(name) || hasUnknownTag(steps[name])) return tooOldFor(`step "${name}"`);
	for (const name in headers)
		if (name.startsWith('jobq_') && hasTag(headers[name])) return tooOldFor(`header "${name}"`);
	return null;
}

// Returns why the handler cannot receive these children's results, or null if it can.
export function unreadableChildReason(children: ChildOutcome[]): string | null {
	const child = children.find(({ result }) => hasUnknownTag(result));
	return child ? tooOldFor(`the result of child job ${child.id}`) : null;
}
