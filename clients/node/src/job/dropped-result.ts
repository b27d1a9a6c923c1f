// The marker that stands in for a result that could not be stored, and how readers see it.

import type { MaybeObject } from '../db/types';
import { joinTruncated, toAscii } from './error-text';
import { ResultDropped } from './outcomes';

const MARKER_PREFIX = '{"jobq_dropped":';
const MAX_REASON_BYTES = 280;

// The server accepts this marker whatever the queue's size limit.
export const EMPTY_MARKER = `${MARKER_PREFIX}""}`;

// Returns the JSON text to store instead of a result. Any database encoding can represent it.
export const droppedMarker = (reason: string) =>
	`${MARKER_PREFIX}${JSON.stringify(joinTruncated([toAscii(reason)], MAX_REASON_BYTES))}}`;

export const isMarker = (text: string) => text.startsWith(MARKER_PREFIX);

function droppedReason(result: unknown): string | null {
	const reason = (result as MaybeObject)?.jobq_dropped;
	return typeof reason === 'string' ? reason : null;
}

// Returns a job's stored result, or throws ResultDropped if that is the marker.
export function readResult(jobId: string, result: unknown): unknown {
	const reason = droppedReason(result);
	if (reason !== null) throw new ResultDropped(jobId, reason);
	return result;
}

// Adds resultDropped to an object with a stored result. A dropped result becomes a getter that
// throws. It is not enumerable, so that the object can still be printed, copied and serialized.
export function guardResult<Info extends { result: unknown }>(
	jobId: string | null,
	info: Info,
): Info & { resultDropped: string | null } {
	const { result } = info;
	const guarded = { ...info, resultDropped: droppedReason(result) };
	if (guarded.resultDropped === null) return guarded;
	const get = () => readResult(String(jobId), result);
	return Object.defineProperty(guarded, 'result', { get, enumerable: false });
}
