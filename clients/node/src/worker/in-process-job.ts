// The Job that a handler receives in the worker's own process.

import * as json from '../db/json';
import type { Jsonified } from '../db/jsonified';
import type { Unchecked } from '../db/types';
import { CHECKPOINT_STEP, serializeCheckpoint } from '../job/checkpoint';
import { HAS_STEP, AWAIT_CHILDREN, runMany, type ParentJob } from '../job/child-jobs';
import type { Definition } from '../job/definition';
import type { ChildOptions } from '../job/enqueue-options';
import { LeaseEnded, type Child } from '../job/outcomes';
import { checkStepArguments, runStep, withUniqueStepName } from '../job/step-names';
import { storeStep } from '../job/step-result';
import { UpdateBuffer, serializeLogLine, checkCost } from '../job/update-buffer';
import { suspendArguments, suspend, type Signal, type SuspendOptions } from '../job/waits';
import type { JobRun } from './claimed-job';
import { MAX_MEMORY } from './limits';
import type { Operation, OperationResponse } from './operations';

// Where a job's writes go: the worker's results connection, or a handler's or test's transaction.
export interface JobWriter {
	call(operation: Operation): Promise<OperationResponse>;
	onUpdateBuffered(run: JobRun): void;
	markSuspended(run: JobRun): void;
}

export class WorkerJob implements ParentJob {
	readonly id;
	readonly name;
	readonly queue;
	readonly attempt;
	readonly maxAttempts;
	readonly groupKey;
	readonly headers;
	checkpoint: unknown;
	#run;
	#writer;
	#maxMemory;

	constructor(run: JobRun, writer: JobWriter, maxMemory?: number) {
		this.#maxMemory = maxMemory;
		this.#run = run;
		this.#writer = writer;
		this.id = run.id;
		this.name = run.name;
		this.queue = run.queueName;
		this.attempt = run.attempt;
		this.maxAttempts = run.maxAttempts;
		this.groupKey = run.groupKey;
		this.headers = run.headers;
		// Clone the checkpoint, so that a retried transaction doesn't see the failed one's
		// mutations.
		const saved = run.steps?.[CHECKPOINT_STEP];
		this.checkpoint = saved && structuredClone(saved);
	}

	get [MAX_MEMORY]() {
		return this.#maxMemory;
	}

	get priority() {
		return this.#run.priority;
	}

	get enqueuedAt() {
		return new Date(Math.floor(this.#run.enqueuedAt / 1000));
	}

	get payload() {
		return this.#run.payload;
	}

	// Middleware can replace the payload before the handler receives it.
	set payload(value) {
		this.#run.payload = value;
	}

	get token() {
		return this.#run.token;
	}

	get signal(): AbortSignal {
		const run = this.#run;
		if (run.controller === null) {
			run.controller = new AbortController();
			if (run.abortReason !== null) run.controller.abort(run.abortReason);
		}
		return run.controller.signal;
	}

	progress(value: unknown): void {
		this.#bufferUpdate((updates) => {
			updates.progress = { value };
		});
	}

	log(...values: unknown[]): void {
		const text = serializeLogLine(values);
		this.#bufferUpdate((updates) => updates.addLine(text));
	}

	setCost(cost: number): void {
		checkCost(cost);
		this.#bufferUpdate((updates) => {
			updates.cost = cost;
		});
	}

	#bufferUpdate(change: (updates: UpdateBuffer) => void): void {
		const run = this.#run;
		if (run.leaseGone || run.finished) return;
		change((run.updates ??= new UpdateBuffer()));
		this.#writer.onUpdateBuffered(run);
	}

	async step<Result>(name: string, run: () => unknown): Promise<Result> {
		checkStepArguments(name, run);
		return withUniqueStepName(this, name, (fullName) =>
			this.#step(fullName, run),
		) as Promise<Result>;
	}

	async #step(name: string, run: () => unknown): Promise<unknown> {
		if (this[HAS_STEP](name)) return this.#run.steps?.[name];
		const result = await runStep(this, name, run);
		const store = (value: string) =>
			this.#writer.call({ action: 'step', run: this.#run, name, value });
		return storeStep(this.#run, name, result, store);
	}

	// Every step starts with this call, including steps in a child process.
	[HAS_STEP](name: string): boolean {
		if (this.#run.stepError) throw this.#run.stepError;
		return Object.hasOwn(this.#run.steps ?? {}, name);
	}

	async saveCheckpoint(...values: unknown[]): Promise<void> {
		const text = serializeCheckpoint(...values);
		await this.#writer.call({ action: 'checkpoint', run: this.#run, value: text });
		this.checkpoint = json.parse(text);
	}

	async suspend(name: string, options?: SuspendOptions): Promise<Unchecked> {
		return suspend(this, name, options, async (...waitArgs) => {
			const { status, payload } = await this.#wait({
				action: 'suspend',
				run: this.#run,
				...suspendArguments(...waitArgs),
			});
			if (status === 'timeout') return null;
			const received = json.parse<Signal>(payload!);
			return { name: received.name, payload: received.payload ?? true };
		});
	}

	async run<Payload, Result>(
		step: string,
		child: Definition<Payload, Result>,
		payload: Payload,
		options?: ChildOptions,
	): Promise<Jsonified<Result>> {
		return (await runMany(this, step, child, [payload], options))[0];
	}

	async runMany<Payload, Result>(
		step: string,
		child: Definition<Payload, Result>,
		payloads: Payload[],
		options?: ChildOptions,
	): Promise<Jsonified<Result>[]> {
		return runMany(this, step, child, payloads, options);
	}

	async [AWAIT_CHILDREN](step: string, jobs: string, queue: string): Promise<Child[]> {
		const send = () => this.#wait({ action: 'await', run: this.#run, name: step, jobs, queue });
		let response = await send();
		if (response.status === null) {
			await this.#writer.call({ action: 'createQueue', run: this.#run, queue });
			response = await send();
		}
		return response.status === null ? [] : json.parse<Child[]>(response.payload!);
	}

	// Sends an operation that can suspend the job. Throws LeaseEnded if it does.
	async #wait(operation: Operation<'suspend' | 'await'>): Promise<OperationResponse> {
		if (this.#run.chunk)
			throw new TypeError(
				'a bulk handler cannot wait for signals or child jobs: use a regular handler',
			);
		if (this.#run.stepError) throw this.#run.stepError; // resuming would repeat the step
		const response = await this.#writer.call(operation);
		if (response.status !== 'suspended' && response.status !== 'cancelled') return response;
		this.#writer.markSuspended(this.#run);
		throw new LeaseEnded(response.status);
	}
}
