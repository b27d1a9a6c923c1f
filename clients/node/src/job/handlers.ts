// The kinds of handlers, and how a handler is attached to a job definition.

import { isConnection, isPrisma8, type Begin, type Pool } from '../db/database';
import type { MaybeObject } from '../db/types';
import { throwInvalid } from '../db/values';
import type { DefineOptions } from './define-options';
import type { Definition } from './definition';
import type { Job } from './job';
import type { JobMiddleware } from './middleware';

export type HandlerFunction = (payload: unknown, job: Job, tx?: unknown) => unknown;
export type BulkFunction = (payloads: unknown[], jobs: Job[]) => unknown;
export type TransactionSource = Begin | Pool<unknown>;

export interface BulkHandler {
	run: BulkFunction;
	size: number;
	wait: number;
}

export interface Handler {
	run: HandlerFunction;
	tx?: TransactionSource;
	bulk?: BulkHandler;
}

// A definition's limits, as jobq._dequeue_any() expects them.
export interface HandlerLimits {
	max_attempts?: number;
	timeout?: string;
}

// These are global for the same reason as SERIALIZE_CHILDREN.
export const LIMITS = Symbol.for('jobq.limits');
export const SERIALIZE_ROUND = Symbol.for('jobq.asRound');

// A definition and its handler, as registered with one worker.
export interface Registration extends Pick<DefineOptions<unknown>, 'queue' | 'parse' | 'backoff'> {
	name: string;
	aroundJob: JobMiddleware[];
	handler: Handler;
	[LIMITS]: HandlerLimits;
	// Serializes the job's next round inside its enqueue middleware, and passes it to send(). The
	// headers are null if there is no middleware that could have changed them.
	[SERIALIZE_ROUND]: <T>(
		payload: unknown,
		job: Pick<Job, 'queue' | 'headers'>,
		send: (payload: string, headers: string | null) => Promise<T>,
	) => Promise<T>;
}

// What defineJob() returns, including the properties that are not public.
export type InternalDefinition = Definition<unknown> &
	Omit<Registration, 'handler'> & { handler?: Handler };

// Uses duck typing, because the definition can come from another copy of the library.
export function checkDefinition(job: unknown, argument: string): asserts job is InternalDefinition {
	const definition = job as MaybeObject;
	if (typeof definition?.enqueue !== 'function' || !Array.isArray(definition.aroundJob)) {
		throwInvalid(job, argument, 'a job definition from defineJob(name, { queue })');
	}
}

export function checkTransactionSource(tx: unknown): void {
	// Knex and postgres.js connections are functions too.
	const isBegin = typeof tx === 'function' && !isConnection(tx);
	const isPool = typeof (tx as MaybeObject)?.connect === 'function' && !isPrisma8(tx);
	if (isBegin || isPool) return;
	throw new TypeError(
		'tx must be a pg pool, or a function that runs its argument in a transaction, such as ' +
			'(run) => db.transaction(run)',
	);
}
