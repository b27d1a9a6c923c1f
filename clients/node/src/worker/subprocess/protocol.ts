// The messages between a worker (pool.ts) and its child processes (main.ts).
//
// Other code can use the same channel, as node --watch does, so every message carries the child's
// random ID in the property jobq.

import type { Job, AbortReason } from '../../job/job';
import type { Child } from '../../job/outcomes';
import type { Signal, WaitOptions } from '../../job/waits';
import type { SerializedError } from './error-serialization';

// The properties of a job that are copied to the child.
export const JOB_FIELDS = [
	'id',
	'token',
	'name',
	'queue',
	'payload',
	'checkpoint',
	'attempt',
	'maxAttempts',
	'groupKey',
	'headers',
	'priority',
	'enqueuedAt',
] as const;

export type JobFields = Pick<Job, (typeof JOB_FIELDS)[number]>;

// A step's result as JSON text, or the error that prevents serializing it.
export type SerializedStep = { text: string } | { error: SerializedError };

// The job methods that a child can call in the worker.
export interface RemoteJob {
	progress: (value: unknown) => void;
	log: (value: unknown) => void;
	setCost: (cost: number) => void;
	suspend: (name: string, options: WaitOptions) => Promise<Signal | null>;
	step: (name: string, result?: SerializedStep) => Promise<unknown>;
	saveCheckpoint: (text: string) => Promise<void>;
	hasStep: (name: string) => Promise<boolean>;
	await: (step: string, jobs: string, queue: string) => Promise<Child[]>;
}

export interface RunMessage {
	run: JobFields;
	payload: unknown;
	maxMemory: number | undefined;
}

export type HandlerOutcome = { result: unknown } | { error: SerializedError };

export type WorkerMessage =
	| RunMessage
	| { abort: AbortReason }
	| { callId: number; value: unknown }
	| { callId: number; error: SerializedError };

export type ChildMessage =
	| { ready: true }
	| { job: string; call: keyof RemoteJob; args: unknown[]; callId: number }
	| ({ job: string; overMemoryLimit: boolean } & HandlerOutcome);

export type TaggedMessage<Message> = Message & { jobq: string };
