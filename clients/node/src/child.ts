// The child process side of processes.ts: runs the jobs that the worker sends.

import { randomUUID } from 'crypto';
import { checkpointText } from './checkpoint';
import type {
	ChildMessage,
	HandlerOutcome,
	JobFields,
	PackedStep,
	RemoteJob,
	RunMessage,
	Tagged,
	WorkerMessage,
} from './child-protocol';
import { HAS_STEP, AWAIT, runMany, type ParentJob } from './children';
import { apart } from './context';
import { pack, unpack } from './error-copy';
import { finished } from './finished';
import type { HandlerFunction } from './handlers';
import type { Job } from './job';
import * as json from './json';
import { Lifeline } from './lifeline';
import { lineText, checkCost } from './notes';
import type { Outcome } from './outcomes';
import { checkStep, runStep, onceByName } from './step-names';
import { stepText } from './step-result';
import type { Awaitable, Resolvers, Unchecked } from './types';
import { suspend, type SuspendOptions } from './waits';

// Calls a job method in the worker.
type RemoteCall = <Name extends keyof RemoteJob>(
	name: Name,
	...args: Parameters<RemoteJob[Name]>
) => Promise<Awaited<ReturnType<RemoteJob[Name]>>>;

// The first argument of such a process.
export const AS_CHILD = 'jobq-handler';

export const isChild = () => process.argv[2] === AS_CHILD && process.send !== undefined;

// The value as the worker would store it. If it has no JSON form, the worker says so.
function plain(value: unknown): unknown {
	try {
		const text = json.stringify(value);
		return text === undefined ? value : json.parse(text);
	} catch {
		return value;
	}
}

function packStep(result: unknown): PackedStep {
	try {
		return { text: stepText(result) };
	} catch (error) {
		return { error: pack(error) };
	}
}

function jobOf(fields: JobFields, signal: AbortSignal, call: RemoteCall): Job {
	const job: ParentJob & { checkpoint: unknown } = {
		...fields,
		signal,
		progress(value) {
			call('progress', plain(value)).catch(() => {});
		},
		log(...values) {
			call('log', json.parse(lineText(values))).catch(() => {});
		},
		setCost(cost) {
			checkCost(cost);
			call('setCost', cost).catch(() => {});
		},
		async saveCheckpoint(...values) {
			const text = checkpointText(...values);
			await call('saveCheckpoint', text);
			job.checkpoint = json.parse<unknown>(text);
		},
		suspend: (name: string, options?: SuspendOptions): Promise<Unchecked> =>
			suspend(job, name, options, (...wait) => call('suspend', ...wait)),
		async step<Result>(name: string, run: () => unknown) {
			checkStep(name, run);
			return onceByName(job, name, async (full) => {
				if (await call('hasStep', full)) return call('step', full);
				return call('step', full, packStep(await runStep(job, full, run)));
			}) as Promise<Result>;
		},
		run: async (step, child, payload, options) =>
			(await runMany(job, step, child, [payload], options))[0],
		runMany: (...args) => runMany(job, ...args),
		[HAS_STEP]: (name) => call('hasStep', name),
		[AWAIT]: (...args) => call('await', ...args),
	};
	return job;
}

class Server {
	#id = randomUUID();
	#handler: HandlerFunction;
	#calls = new Map<number, Resolvers<unknown>>(); // that wait for their answer, by number
	#lastNumber = 0;
	#controller: AbortController | null = null; // of the job that runs
	#lifeline = new Lifeline();

	constructor(handler: HandlerFunction) {
		this.#handler = handler;
	}

	start() {
		process.on('message', (message) => this.#hear(message as Tagged<WorkerMessage>));
		process.on('disconnect', () => this.#leave());
		this.#send({ ready: true });
	}

	// The worker has exited, or retired this process. A job is killed with all that it has started.
	// An idle process exits normally, and tells what its jobs have left in its group.
	#leave() {
		const signal = this.#lifeline.isBusy ? 'SIGKILL' : 'SIGTERM';
		if (process.platform !== 'win32') process.kill(0, signal);
		process.exit();
	}

	// It fails if the worker has ended, which can happen before this process listens for that.
	#send(message: ChildMessage): void {
		process.send!(
			{ jobq: this.#id, ...message },
			(error: Error | null) => error && this.#leave(),
		);
	}

	#hear(message: Tagged<WorkerMessage> | null): void {
		if (message?.jobq !== this.#id) return;
		if ('run' in message) void apart(() => this.#perform(message));
		else if ('abort' in message) apart(() => this.#controller?.abort(message.abort));
		else {
			const call = this.#calls.get(message.number)!;
			this.#calls.delete(message.number);
			if ('error' in message) call.reject(unpack(message.error));
			else call.resolve(message.value);
		}
	}

	#call<T>(job: string, call: keyof RemoteJob, args: unknown[]): Promise<T> {
		return new Promise((resolve, reject) => {
			this.#send({ job, call, args, number: ++this.#lastNumber });
			this.#calls.set(this.#lastNumber, { resolve, reject });
		});
	}

	async #perform({ run: fields, payload, maxMemory }: RunMessage): Promise<void> {
		this.#controller = new AbortController();
		const call: RemoteCall = (name, ...args) => this.#call(fields.id, name, args);
		const job = jobOf(fields, this.#controller.signal, call);
		const handler = this.#handler;
		const finish = (outcome: HandlerOutcome) => {
			const tooLarge = maxMemory !== undefined && process.memoryUsage.rss() > maxMemory;
			this.#send({ job: job.id, tooLarge, ...outcome });
		};
		let result;
		try {
			this.#lifeline.isBusy = true;
			result = await finished(handler(payload, job));
		} catch (error) {
			finish({ error: pack(error) });
			return;
		} finally {
			this.#lifeline.isBusy = false;
		}
		try {
			finish({ result: plain(result) });
		} catch {
			finish({ result: undefined }); // the work is done all the same
		}
	}
}

/**
 * Handles jobs in a child process started by {@link inSubprocess}.
 *
 * In any other process it does nothing, so one file can be both worker and child:
 * `if (!serveHandler(handler)) worker.runUntilSignal()`. Give `inSubprocess()` that file's
 * `__filename` or `import.meta.url`, because under pm2, `process.argv[1]` is pm2's own script.
 *
 * @param handler - Receives the payload and the running job.
 * @returns Whether this is such a child process.
 */
export function serveHandler<Payload = Unchecked, Result = unknown>(
	handler: (payload: Payload, job: Job) => Awaitable<Result | Outcome>,
): boolean {
	if (typeof handler !== 'function')
		throw new TypeError('serveHandler() requires a handler function');
	if (!isChild()) return false;
	// A service manager may send these to all processes. The worker decides when a handler ends.
	process.on('SIGTERM', () => {}).on('SIGINT', () => {});
	new Server(handler as HandlerFunction).start();
	return true;
}
