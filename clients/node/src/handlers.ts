// Selects a job's handler. See "How a handler is chosen" in doc/reference/workers.md.

import { isConnection, type Begin, type Pool } from './database';
import type { DefineOptions } from './define-options';
import type { Definition } from './definition';
import type { Job } from './job';
import type { JobMiddleware } from './middleware';
import type { JobRun } from './run';
import type { MaybeObject } from './types';
import { throwInvalid } from './values';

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

// A definition and its handler, as registered with one worker.
export interface Registration extends Pick<DefineOptions<unknown>, 'queue' | 'parse' | 'backoff'> {
	name: string;
	aroundJob: JobMiddleware[];
	handler: Handler;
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
	if (isBegin || typeof (tx as MaybeObject)?.connect === 'function') return;
	throw new TypeError(
		'tx must be a pg pool, or a function that runs its argument in a transaction, such as ' +
			'(run) => db.transaction(run)',
	);
}

// Returns whether this is a dead-letter job, whose jobq_origin header refers to another job in
// another queue. A redriven job has that header too, but it refers to the job itself.
function isDeadLetter(run: JobRun): boolean {
	const origin = run.headers?.jobq_origin as MaybeObject;
	if (!origin) return false;
	return String(origin.job_id) !== run.id && origin.queue !== run.queueName;
}

export class HandlerRegistry<Entry extends { name: string; queue: string } = Registration> {
	#byQueue = new Map<string, Map<string, Entry>>();
	#firstQueue = new Map<string, string>(); // job name -> first queue it was registered for

	add(definition: Entry): void {
		const { queue, name } = definition;
		if (!this.#byQueue.has(queue)) this.#byQueue.set(queue, new Map());
		this.#byQueue.get(queue)!.set(name, definition);
		if (!this.#firstQueue.has(name)) this.#firstQueue.set(name, queue);
	}

	get all() {
		return [...this.#byQueue.values()].flatMap((byName) => [...byName.values()]);
	}

	// If queue is omitted, returns the first definition that was registered with this name.
	get(name: string, queue = this.#firstQueue.get(name)): Entry | undefined {
		return queue === undefined ? undefined : this.#byQueue.get(queue)?.get(name);
	}

	// Finds the handler for a job. A dead-letter job has the same name as the job that failed, so
	// it must not fall back to another queue's handler, which would repeat the original work.
	forJob(run: JobRun): Entry | undefined {
		const queueHandlers = this.#byQueue.get(run.queueName);
		const exactMatch = queueHandlers?.get(run.name);
		if (exactMatch) return exactMatch;
		if (isDeadLetter(run))
			return queueHandlers?.size === 1
				? [...queueHandlers.values()][0]
				: queueHandlers?.get('*');
		return this.get(run.name) ?? queueHandlers?.get('*') ?? this.get('*');
	}
}
