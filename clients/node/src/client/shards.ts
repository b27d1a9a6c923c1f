// Finds the server that holds a job.

import { checkSingleArgument, integerParam, throwInvalid } from '../db/values';

// A job ID has an 8-bit shard number above a 45-bit counter.
const SHARD_SHIFT = 45n;
const MAX_JOB_ID = 2n ** 53n - 1n;

/**
 * Returns the shard number in a job ID, so that you can pick the server that holds the job. It does
 * not query the database.
 *
 * @param id - The job ID.
 * @returns The number that the job's database was given with `jobq.set_shard()`, from 0 to 255. It
 * is 0 if that function was never called.
 * @throws `TypeError` if `id` cannot be a job ID.
 */
export function shardOf(id: string): number;
export function shardOf(id: string, ...extra: unknown[]): number {
	checkSingleArgument('shardOf', extra);
	const value = BigInt(integerParam(id, 'the job ID'));
	if (value < 1n || value > MAX_JOB_ID) {
		throwInvalid(id, 'the job ID', `between 1 and ${MAX_JOB_ID}`);
	}
	return Number(value >> SHARD_SHIFT);
}
