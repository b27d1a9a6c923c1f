// Runs handlers in child processes (see child.ts), one job at a time in each.
//
// The worker keeps the connections and leases. A handler can therefore block its event loop or
// crash without affecting other jobs, and can be killed if it ignores an abort.

import { fork } from 'child_process';
import { accessSync } from 'fs';
import type { Socket } from 'net';
import * as path from 'path';
import { fileURLToPath } from 'url';
import { serialize, deserialize } from 'v8';
import { CHILD_PROCESS_ARG } from './child';
import {
	JOB_FIELDS,
	type ChildMessage,
	type JobFields,
	type SerializedStep,
	type RemoteJob,
	type TaggedMessage,
	type WorkerMessage,
} from './child-protocol';
import { HAS_STEP, AWAIT_CHILDREN, type ParentJob } from './children';
import { serializeError, deserializeError } from './error-serialization';
import type { HandlerFunction } from './handlers';
import type { Job, AbortReason } from './job';
import * as json from './json';
import { CHILD_STDIO, WATCHDOG_FD, EXIT_TIMEOUT_MS } from './watchdog';
import { MAX_MEMORY } from './limits';
import { Snooze } from './outcomes';
import { unserializableValue } from './step-result';
import type { MaybeObject, Resolvers, Unchecked } from './types';
import { throwInvalid } from './values';

const KILL_GRACE_MS = 2000; // what a handler has after its abort; less than a stopping worker waits
const IDLE_TIMEOUT_MS = 60000;
const STARTUP_TIMEOUT_MS = 30000; // until the file calls serveHandler()

// The method of a handler with which a worker lets a job wait for its process. The symbols are
// global, because the two can come from different copies of the library.
export const WITH_PROCESS = Symbol.for('jobq.withProcess');
export const NOT_STARTED = Symbol.for('jobq.notBegun'); // returned if the job waited too long

/** @internal */
export type ProcessHandler = HandlerFunction & {
	[WITH_PROCESS]?: (
		patience: number,
		signal: AbortSignal,
		use: (handler: HandlerFunction) => unknown,
	) => Promise<unknown>;
};

// With these options of Node.js, a child would run something else than its file, or ask for the
// port of the worker's debugger. It gets all others, such as a loader for TypeScript.
const PARENT_ONLY_FLAGS = /^(-e|-pe?|--(eval|print|input-type|test|(inspect|watch)[\w-]*))(=|$)/;

// Returns a value that serializes, or fails to, just as the step's result did in the child.
function deserializeStep(serialized: SerializedStep): unknown {
	return 'text' in serialized
		? json.parse(serialized.text)
		: unserializableValue(deserializeError(serialized.error));
}

function pickJobFields(job: Job): JobFields {
	return Object.fromEntries(JOB_FIELDS.map((name) => [name, job[name]])) as JobFields;
}

function remoteJob(job: ParentJob): RemoteJob {
	return {
		progress: (value) => job.progress(value),
		log: (value) => job.log(value),
		setCost: (cost) => job.setCost(cost),
		suspend: (name, options) => job.suspend(name, options),
		step: (name, serialized) => job.step(name, () => deserializeStep(serialized!)),
		saveCheckpoint: (text) => job.saveCheckpoint(json.parse(text)),
		hasStep: async (name) => job[HAS_STEP](name),
		await: (...args) => job[AWAIT_CHILDREN](...args),
	};
}

function childExecArgv() {
	let keep = true;
	return process.execArgv.filter((arg) => {
		// Any other word is the value of the option before it.
		if (arg.startsWith('-')) keep = !PARENT_ONLY_FLAGS.test(arg);
		return keep;
	});
}

// Only serveHandler() makes a process end with its worker, so the worker kills those before it.
const startingChildren = new Set<HandlerProcess>();
const killStartingChildren = () => startingChildren.forEach((child) => child.kill());

class HandlerProcess {
	alive = true;
	idleTimer?: NodeJS.Timeout;
	killedDuringStartup = false;
	overMemoryLimit = false; // it exceeded maxMemory after a job
	#file;
	#previousWasKilled;
	#process;
	#serverId: string | null = null; // the id in its messages, once it has called serveHandler()
	#startTimer;
	#onStarted: (() => void) | null = null;
	#error: unknown = null; // why it has ended
	#job: Job | null = null;
	#pendingRun: Resolvers<unknown> | null = null; // of the promise of run()

	constructor(file: string, previousWasKilled: boolean) {
		this.#file = file;
		this.#previousWasKilled = previousWasKilled;
		// In a process group of its own, so that kill() also ends what the handler has started.
		const detached = process.platform !== 'win32';
		const options = {
			serialization: 'advanced' as const,
			detached,
			execArgv: childExecArgv(),
		};
		this.#process = fork(file, [CHILD_PROCESS_ARG], { ...options, stdio: CHILD_STDIO })
			.on('message', (message) => this.#handleMessage(message as TaggedMessage<ChildMessage>))
			.on('error', (error) => this.#fail(error))
			.on('exit', (status, signal) => this.#handleExit(status, signal));
		// The pipe must not keep the worker alive. A process that failed to spawn has no pipes.
		const watchdogPipe = this.#process.stdio?.[WATCHDOG_FD] as Socket | undefined;
		watchdogPipe?.on('error', () => {}).unref?.();
		const onStartTimeout = () => this.#failStartup(`ran for ${STARTUP_TIMEOUT_MS / 1000} s`);
		this.#startTimer = setTimeout(onStartTimeout, STARTUP_TIMEOUT_MS).unref();
		if (startingChildren.size === 0) process.on('exit', killStartingChildren);
		startingChildren.add(this);
	}

	get isReady() {
		return this.#serverId !== null;
	}

	get hasFailedToStart() {
		return !this.alive && !this.isReady && !(this.#error instanceof Snooze);
	}

	// Waits until the process serves or has ended, or until the signal. Returns false if these
	// milliseconds pass first.
	async waitUntilReady(startTimeout: number, signal: AbortSignal): Promise<boolean> {
		if (!startingChildren.has(this) || signal.aborted) return true;
		let timer: NodeJS.Timeout | undefined;
		try {
			this.#keepEventLoopAlive(true);
			return await new Promise((resolve) => {
				this.#onStarted = () => resolve(true);
				signal.addEventListener('abort', this.#onStarted);
				if (startTimeout < STARTUP_TIMEOUT_MS)
					timer = setTimeout(resolve, startTimeout, false);
			});
		} finally {
			clearTimeout(timer);
			signal.removeEventListener('abort', this.#onStarted!);
			this.#keepEventLoopAlive(false);
		}
	}

	// The caller has waited for started().
	async run(payload: unknown, job: Job & { [MAX_MEMORY]?: number }): Promise<unknown> {
		if (!this.alive) throw this.#error;
		if (job.signal.aborted) throw new Error('the job was aborted before its handler started');
		let timer: NodeJS.Timeout | undefined;
		const abort = () => {
			this.#send({ abort: job.signal.reason as AbortReason });
			timer = setTimeout(() => this.kill(), KILL_GRACE_MS);
		};
		try {
			this.#keepEventLoopAlive(true);
			this.#job = job;
			return await new Promise((resolve, reject) => {
				this.#pendingRun = { resolve, reject };
				// Without a parse function, both payloads are one object, which is copied once.
				this.#send({ run: pickJobFields(job), payload, maxMemory: job[MAX_MEMORY] });
				job.signal.addEventListener('abort', abort);
			});
		} finally {
			job.signal.removeEventListener('abort', abort);
			clearTimeout(timer);
			this.#job = this.#pendingRun = null;
			this.#keepEventLoopAlive(false);
		}
	}

	// Lets an idle process run its exit listeners, and kills it if they take too long.
	retire() {
		if (this.#process.connected) this.#process.disconnect();
		setTimeout(() => this.kill(), EXIT_TIMEOUT_MS).unref();
	}

	kill() {
		if (!this.alive) return;
		this.alive = false;
		this.#finishStartup();
		try {
			process.kill(-this.#process.pid!, 'SIGKILL');
		} catch {
			this.#process.kill('SIGKILL'); // it has no process group
		}
	}

	#finishStartup() {
		clearTimeout(this.#startTimer);
		startingChildren.delete(this);
		if (startingChildren.size === 0) process.off('exit', killStartingChildren);
		this.#onStarted?.();
	}

	#keepEventLoopAlive(keep: boolean): void {
		for (const handle of [this.#process, this.#process.channel]) {
			// The channel of Bun has neither method.
			if (keep) handle?.ref?.();
			else handle?.unref?.();
		}
	}

	// If it fails, the event exit tells why.
	#send(message: WorkerMessage): void {
		this.#process.send({ jobq: this.#serverId, ...message }, () => {});
	}

	#handleReady(serverId: string): void {
		if (this.isReady) {
			// A throw would reject the job too late if its result is the next message.
			const text = `${this.#file} and its imports call serveHandler() more than once`;
			this.#fail(new Error(text));
			return;
		}
		this.#serverId = serverId;
		this.#finishStartup();
	}

	#handleExit(status: number | null, signal: NodeJS.Signals | null): void {
		const exitReason = signal
			? `was killed by signal ${signal}`
			: `exited with status ${status}`;
		this.killedDuringStartup = !this.isReady && (signal === 'SIGTERM' || signal === 'SIGINT');
		if (this.isReady) {
			this.#fail(new Error(`the handler process ${exitReason}`));
		} else if (this.killedDuringStartup && !this.#previousWasKilled) {
			// A service manager signals all processes, and only serveHandler() makes one ignore
			// that. The job has not begun, so it loses no attempt. If the next process ends like
			// that, too, the file does it itself, and its jobs must not snooze for ever.
			this.#fail(new Snooze('1 s', `the handler process received ${signal} during startup`));
		} else this.#failStartup(exitReason);
	}

	#failStartup(description: string): void {
		this.#fail(
			new Error(
				`the handler process for ${this.#file} ${description} without calling ` +
					"serveHandler(handler). Check the worker's stderr for errors",
			),
		);
	}

	#fail(error: unknown): void {
		this.#error ??= error;
		this.kill();
		this.#pendingRun?.reject(error);
	}

	// The libraries of a handler can send messages, too.
	#handleMessage(message: TaggedMessage<ChildMessage> | null): void {
		if (typeof message?.jobq === 'string')
			this.#dispatchMessage(message).catch((e) => this.#fail(e));
	}

	async #dispatchMessage(message: TaggedMessage<ChildMessage>): Promise<void> {
		if ('ready' in message) {
			this.#handleReady(message.jobq);
			return;
		}
		// A handler can still call after the end of its job.
		if (this.#job === null || message.job !== this.#job.id) return;
		if ('overMemoryLimit' in message && message.overMemoryLimit) this.overMemoryLimit = true;
		if ('result' in message) this.#pendingRun?.resolve(message.result);
		else if ('error' in message) this.#pendingRun?.reject(deserializeError(message.error));
		else {
			const { call, args, callId } = message;
			try {
				const method = remoteJob(this.#job as ParentJob)[call] as (
					...callArgs: unknown[]
				) => unknown;
				this.#send({ callId, value: await method(...args) });
			} catch (error) {
				this.#send({ callId, error: serializeError(error) });
			}
		}
	}
}

// Throws if a part of what parse has made would reach the child without its class.
function checkCloneable(value: unknown, copy: unknown, seen = new Set()): void {
	if (typeof value !== 'object' || value === null || seen.has(value)) return;
	seen.add(value);
	const name = value.constructor?.name;
	if (name !== undefined && name !== copy?.constructor?.name) {
		throw new TypeError(
			`cannot send an instance of ${name} to the handler process: create it in the handler ` +
				'instead of in parse',
		);
	}
	if (ArrayBuffer.isView(value)) return;
	for (const [key, member] of Object.entries(value)) {
		checkCloneable(member, (copy as MaybeObject)?.[key], seen);
	}
}

// The processes of one file.
class ProcessPool {
	#file;
	#idle: HandlerProcess[] = []; // the next one is the last
	#previousWasKilled = false; // the last process was stopped at its start
	#minIdle = 0; // idle processes that stay for ever

	constructor(file: string) {
		this.#file = file;
	}

	// Runs a job, however long it has to wait for its process.
	run(payload: unknown, job: Job): Promise<unknown> {
		return this.withProcess(Infinity, job.signal, (run) => run(payload, job));
	}

	// Calls use(handler) with a handler that runs a job in one process, and returns its result.
	// Returns NOT_STARTED instead if the start takes more than patience milliseconds. The process
	// then continues to start, for the next job.
	async withProcess(
		startTimeout: number,
		signal: AbortSignal,
		use: (handler: HandlerFunction) => unknown,
	): Promise<unknown> {
		while (this.#idle.at(-1)?.alive === false) {
			const exited = this.#idle.pop()!;
			this.#previousWasKilled ||= exited.killedDuringStartup;
			// If all starts failed while no job waits, no job would ever get their error.
			if (exited.hasFailedToStart) startTimeout = Infinity;
		}
		const child = this.#idle.pop() ?? new HandlerProcess(this.#file, this.#previousWasKilled);
		clearTimeout(child.idleTimer);
		const wasReady = child.isReady;
		const run: HandlerFunction = async (payload, job) => {
			// What an earlier job has left behind can end the process while a middleware runs.
			if (wasReady && !child.alive) return this.run(payload, job);
			if (payload !== job.payload) checkCloneable(payload, deserialize(serialize(payload)));
			return child.run(payload, job);
		};
		try {
			return (await child.waitUntilReady(startTimeout, signal))
				? await use(run)
				: NOT_STARTED;
		} finally {
			// With such a slow start, a job that comes seldom would otherwise never run.
			if (!child.isReady && child.alive) this.#minIdle = 1;
			this.#previousWasKilled = child.killedDuringStartup;
			if (child.overMemoryLimit) child.retire();
			else if (child.alive) this.#returnToPool(child);
		}
	}

	#returnToPool(child: HandlerProcess): void {
		if (child.isReady) this.#idle = [...this.#idle.filter((other) => other.alive), child];
		else this.#idle.unshift(child);
		child.idleTimer = setTimeout(() => {
			const index = this.#idle.indexOf(child);
			if (index < 0 || this.#idle.length <= this.#minIdle) return;
			this.#idle.splice(index, 1);
			child.kill();
		}, IDLE_TIMEOUT_MS).unref();
	}
}

/**
 * Creates a handler that runs jobs in child processes, for CPU-heavy or crash-prone work.
 *
 * A child is killed if it ignores an abort for 2 seconds, which makes timeouts a hard limit.
 * Payloads arrive as structured clones. Middleware runs in the worker process, so its async context
 * does not reach the child. Transactional and bulk handlers are not supported.
 *
 * Children inherit the worker's Node.js options, except `--inspect` and `--watch`. Vitest and Jest
 * do not compile the file, so give TypeScript a loader, as with `NODE_OPTIONS='--import tsx'`. If
 * you bundle your application, make the file its own entry point, or see {@link serveHandler}.
 *
 * @param file - The path or file URL of a module. It must call `serveHandler()` within 30 seconds,
 *   or the attempt fails.
 * @returns A handler for `worker.handle()`.
 */
export function inSubprocess(
	file: string | { href: string },
): (payload: unknown, job: Job) => Unchecked {
	const location = typeof file === 'string' ? file : file?.href;
	if (!location)
		throwInvalid(file, 'the argument of inSubprocess()', "a module's path or file URL");
	const resolved = /^file:/.test(location) ? fileURLToPath(location) : path.resolve(location);
	accessSync(resolved);
	const pool = new ProcessPool(resolved);
	const handler: ProcessHandler = async (payload, job, tx) => {
		if (tx !== undefined) throw new TypeError('inSubprocess() does not support the tx option');
		return pool.run(payload, job);
	};
	handler[WITH_PROCESS] = (...args) => pool.withProcess(...args);
	return handler;
}
