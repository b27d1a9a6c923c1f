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
import { AS_CHILD } from './child';
import {
	JOB_FIELDS,
	type ChildMessage,
	type JobFields,
	type PackedStep,
	type RemoteJob,
	type Tagged,
	type WorkerMessage,
} from './child-protocol';
import { HAS_STEP, AWAIT, type ParentJob } from './children';
import { pack, unpack } from './error-copy';
import type { HandlerFunction } from './handlers';
import type { Job, AbortReason } from './job';
import * as json from './json';
import { STDIO, LIFELINE, EXIT_WITHIN } from './lifeline';
import { MAX_MEMORY } from './limits';
import { Snooze } from './outcomes';
import { unserializable } from './step-result';
import type { MaybeObject, Resolvers, Unchecked } from './types';
import { refuse } from './values';

const KILL_AFTER = 2000; // what a handler has after its abort; less than a stopping worker waits
const LONGEST_IDLE = 60000;
const LONGEST_START = 30000; // until the file calls serveHandler()

// The method of a handler with which a worker lets a job wait for its process. The symbols are
// global, because the two can come from different copies of the library.
export const WITH_PROCESS = Symbol.for('jobq.withProcess');
export const NOT_BEGUN = Symbol.for('jobq.notBegun'); // returned if the job waited too long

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
const NOT_FOR_CHILDREN = /^(-e|-pe?|--(eval|print|input-type|test|(inspect|watch)[\w-]*))(=|$)/;

// Returns a value that serializes, or fails to, just as the step's result did in the child.
function unpackStep(packed: PackedStep): unknown {
	return 'text' in packed ? json.parse(packed.text) : unserializable(unpack(packed.error));
}

function fieldsOf(job: Job): JobFields {
	return Object.fromEntries(JOB_FIELDS.map((name) => [name, job[name]])) as JobFields;
}

function remoteJob(job: ParentJob): RemoteJob {
	return {
		progress: (value) => job.progress(value),
		log: (value) => job.log(value),
		setCost: (cost) => job.setCost(cost),
		suspend: (name, options) => job.suspend(name, options),
		step: (name, packed) => job.step(name, () => unpackStep(packed!)),
		saveCheckpoint: (text) => job.saveCheckpoint(json.parse(text)),
		hasStep: async (name) => job[HAS_STEP](name),
		await: (...args) => job[AWAIT](...args),
	};
}

function optionsOfChild() {
	let keep = true;
	return process.execArgv.filter((word) => {
		// Any other word is the value of the option before it.
		if (word.startsWith('-')) keep = !NOT_FOR_CHILDREN.test(word);
		return keep;
	});
}

// Only serveHandler() makes a process end with its worker, so the worker kills those before it.
const starting = new Set<Child>();
const killStarting = () => starting.forEach((child) => child.kill());

class Child {
	alive = true;
	idleTimer?: NodeJS.Timeout;
	stoppedAtStart = false;
	tooLarge = false; // it exceeded maxMemory after a job
	#file;
	#followsStopped;
	#process;
	#server: string | null = null; // the id in its messages, once it has called serveHandler()
	#startTimer;
	#onStarted: (() => void) | null = null;
	#error: unknown = null; // why it has ended
	#job: Job | null = null;
	#settle: Resolvers<unknown> | null = null; // of the promise of run()

	constructor(file: string, followsStopped: boolean) {
		this.#file = file;
		this.#followsStopped = followsStopped;
		// In a process group of its own, so that kill() also ends what the handler has started.
		const detached = process.platform !== 'win32';
		const options = {
			serialization: 'advanced' as const,
			detached,
			execArgv: optionsOfChild(),
		};
		this.#process = fork(file, [AS_CHILD], { ...options, stdio: STDIO })
			.on('message', (message) => this.#hear(message as Tagged<ChildMessage>))
			.on('error', (error) => this.#ended(error))
			.on('exit', (status, signal) => this.#exited(status, signal));
		// The pipe must not keep the worker alive. A process that failed to spawn has no pipes.
		const lifeline = this.#process.stdio?.[LIFELINE] as Socket | undefined;
		lifeline?.on('error', () => {}).unref?.();
		const late = () => this.#neverServed(`ran for ${LONGEST_START / 1000} s`);
		this.#startTimer = setTimeout(late, LONGEST_START).unref();
		if (starting.size === 0) process.on('exit', killStarting);
		starting.add(this);
	}

	get serves() {
		return this.#server !== null;
	}

	get hasFailedToStart() {
		return !this.alive && !this.serves && !(this.#error instanceof Snooze);
	}

	// Waits until the process serves or has ended, or until the signal. Returns false if these
	// milliseconds pass first.
	async started(patience: number, signal: AbortSignal): Promise<boolean> {
		if (!starting.has(this) || signal.aborted) return true;
		let timer: NodeJS.Timeout | undefined;
		try {
			this.#keepProgramAlive(true);
			return await new Promise((resolve) => {
				this.#onStarted = () => resolve(true);
				signal.addEventListener('abort', this.#onStarted);
				if (patience < LONGEST_START) timer = setTimeout(resolve, patience, false);
			});
		} finally {
			clearTimeout(timer);
			signal.removeEventListener('abort', this.#onStarted!);
			this.#keepProgramAlive(false);
		}
	}

	// The caller has waited for started().
	async run(payload: unknown, job: Job & { [MAX_MEMORY]?: number }): Promise<unknown> {
		if (!this.alive) throw this.#error;
		if (job.signal.aborted) throw new Error('the job was aborted before its handler started');
		let timer: NodeJS.Timeout | undefined;
		const abort = () => {
			this.#send({ abort: job.signal.reason as AbortReason });
			timer = setTimeout(() => this.kill(), KILL_AFTER);
		};
		try {
			this.#keepProgramAlive(true);
			this.#job = job;
			return await new Promise((resolve, reject) => {
				this.#settle = { resolve, reject };
				// Without a parse function, both payloads are one object, which is copied once.
				this.#send({ run: fieldsOf(job), payload, maxMemory: job[MAX_MEMORY] });
				job.signal.addEventListener('abort', abort);
			});
		} finally {
			job.signal.removeEventListener('abort', abort);
			clearTimeout(timer);
			this.#job = this.#settle = null;
			this.#keepProgramAlive(false);
		}
	}

	// Lets an idle process run its exit listeners, and kills it if they take too long.
	retire() {
		if (this.#process.connected) this.#process.disconnect();
		setTimeout(() => this.kill(), EXIT_WITHIN).unref();
	}

	kill() {
		if (!this.alive) return;
		this.alive = false;
		this.#endStart();
		try {
			process.kill(-this.#process.pid!, 'SIGKILL');
		} catch {
			this.#process.kill('SIGKILL'); // it has no process group
		}
	}

	#endStart() {
		clearTimeout(this.#startTimer);
		starting.delete(this);
		if (starting.size === 0) process.off('exit', killStarting);
		this.#onStarted?.();
	}

	#keepProgramAlive(keep: boolean): void {
		for (const handle of [this.#process, this.#process.channel]) {
			// The channel of Bun has neither method.
			if (keep) handle?.ref?.();
			else handle?.unref?.();
		}
	}

	// If it fails, the event exit tells why.
	#send(message: WorkerMessage): void {
		this.#process.send({ jobq: this.#server, ...message }, () => {});
	}

	#ready(server: string): void {
		if (this.serves) {
			// A throw would reject the job too late if its result is the next message.
			const text = `${this.#file} and its imports call serveHandler() more than once`;
			this.#ended(new Error(text));
			return;
		}
		this.#server = server;
		this.#endStart();
	}

	#exited(status: number | null, signal: NodeJS.Signals | null): void {
		const how = signal ? `was killed by signal ${signal}` : `exited with status ${status}`;
		this.stoppedAtStart = !this.serves && (signal === 'SIGTERM' || signal === 'SIGINT');
		if (this.serves) {
			this.#ended(new Error(`the handler process ${how}`));
		} else if (this.stoppedAtStart && !this.#followsStopped) {
			// A service manager signals all processes, and only serveHandler() makes one ignore
			// that. The job has not begun, so it loses no attempt. If the next process ends like
			// that, too, the file does it itself, and its jobs must not snooze for ever.
			this.#ended(new Snooze('1 s', `the handler process received ${signal} during startup`));
		} else this.#neverServed(how);
	}

	#neverServed(what: string): void {
		this.#ended(
			new Error(
				`the handler process for ${this.#file} ${what} without calling ` +
					"serveHandler(handler). Check the worker's stderr for errors",
			),
		);
	}

	#ended(error: unknown): void {
		this.#error ??= error;
		this.kill();
		this.#settle?.reject(error);
	}

	// The libraries of a handler can send messages, too.
	#hear(message: Tagged<ChildMessage> | null): void {
		if (typeof message?.jobq === 'string') this.#obey(message).catch((e) => this.#ended(e));
	}

	async #obey(message: Tagged<ChildMessage>): Promise<void> {
		if ('ready' in message) {
			this.#ready(message.jobq);
			return;
		}
		// A handler can still call after the end of its job.
		if (this.#job === null || message.job !== this.#job.id) return;
		if ('tooLarge' in message && message.tooLarge) this.tooLarge = true;
		if ('result' in message) this.#settle?.resolve(message.result);
		else if ('error' in message) this.#settle?.reject(unpack(message.error));
		else {
			const { call, args, number } = message;
			try {
				const method = remoteJob(this.#job as ParentJob)[call] as (
					...all: unknown[]
				) => unknown;
				this.#send({ number, value: await method(...args) });
			} catch (error) {
				this.#send({ number, error: pack(error) });
			}
		}
	}
}

// Throws if a part of what parse has made would reach the child without its class.
function checkClasses(value: unknown, copy: unknown, seen = new Set()): void {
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
		checkClasses(member, (copy as MaybeObject)?.[key], seen);
	}
}

// The processes of one file.
class Pool {
	#file;
	#idle: Child[] = []; // the next one is the last
	#stopped = false; // the last process was stopped at its start
	#keeps = 0; // idle processes that stay for ever

	constructor(file: string) {
		this.#file = file;
	}

	// Runs a job, however long it has to wait for its process.
	run(payload: unknown, job: Job): Promise<unknown> {
		return this.withProcess(Infinity, job.signal, (run) => run(payload, job));
	}

	// Calls use(handler) with a handler that runs a job in one process, and returns its result.
	// Returns NOT_BEGUN instead if the start takes more than patience milliseconds. The process
	// then continues to start, for the next job.
	async withProcess(
		patience: number,
		signal: AbortSignal,
		use: (handler: HandlerFunction) => unknown,
	): Promise<unknown> {
		while (this.#idle.at(-1)?.alive === false) {
			const ended = this.#idle.pop()!;
			this.#stopped ||= ended.stoppedAtStart;
			// If all starts failed while no job waits, no job would ever get their error.
			if (ended.hasFailedToStart) patience = Infinity;
		}
		const child = this.#idle.pop() ?? new Child(this.#file, this.#stopped);
		clearTimeout(child.idleTimer);
		const hasServed = child.serves;
		const run: HandlerFunction = async (payload, job) => {
			// What an earlier job has left behind can end the process while a middleware runs.
			if (hasServed && !child.alive) return this.run(payload, job);
			if (payload !== job.payload) checkClasses(payload, deserialize(serialize(payload)));
			return child.run(payload, job);
		};
		try {
			return (await child.started(patience, signal)) ? await use(run) : NOT_BEGUN;
		} finally {
			// With such a slow start, a job that comes seldom would otherwise never run.
			if (!child.serves && child.alive) this.#keeps = 1;
			this.#stopped = child.stoppedAtStart;
			if (child.tooLarge) child.retire();
			else if (child.alive) this.#rest(child);
		}
	}

	#rest(child: Child): void {
		if (child.serves) this.#idle = [...this.#idle.filter((one) => one.alive), child];
		else this.#idle.unshift(child);
		child.idleTimer = setTimeout(() => {
			const index = this.#idle.indexOf(child);
			if (index < 0 || this.#idle.length <= this.#keeps) return;
			this.#idle.splice(index, 1);
			child.kill();
		}, LONGEST_IDLE).unref();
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
	if (!location) refuse(file, 'the argument of inSubprocess()', "a module's path or file URL");
	const resolved = /^file:/.test(location) ? fileURLToPath(location) : path.resolve(location);
	accessSync(resolved);
	const pool = new Pool(resolved);
	const handler: ProcessHandler = async (payload, job, tx) => {
		if (tx !== undefined) throw new TypeError('inSubprocess() does not support the tx option');
		return pool.run(payload, job);
	};
	handler[WITH_PROCESS] = (...args) => pool.withProcess(...args);
	return handler;
}
