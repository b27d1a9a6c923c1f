#!/usr/bin/env node
// The jobq command, which loads handler modules and runs a worker.

import { resolve } from 'path';
import { pathToFileURL } from 'url';
import { parseArgs } from 'util';
import type { Definition } from './job/definition';
import type { TransactionSource } from './job/handlers';
import type { JobMiddleware } from './job/middleware';
import { groupQueuesByPool, type PoolUsage } from './worker/pools';
import { overlaps, queuesOf } from './worker/slots';
import { Worker } from './worker/worker';
import type { WorkerOptions } from './worker/worker-options';

type QueueArgument = [name: string, slots: number | undefined];
type HandleArguments = [job: Definition, options?: { tx?: TransactionSource }, handler?: unknown];
type HandleCall = [method: 'handle' | 'handleMany', ...HandleArguments];

interface HandlerModule {
	default?: HandlerModule & ((worker: object) => unknown);
	aroundJob?: JobMiddleware[];
}

const USAGE = `usage: jobq [OPTION...] MODULE...

Runs a worker. Each module's default export is a function that receives the worker and registers
handlers with handle(). A module can also export aroundJob, an array of middleware for all jobs.
Connects using DATABASE_URL or the PG* environment variables.

  -q, --queue NAME[=JOBS]  queue and its concurrency; repeatable, and NAME can end with *
                           (default: the handlers' queues, each with 10 jobs or its share of
                           the tx pool)
  --name NAME              worker name shown in the dashboard and views
  --health PORT            serve HTTP health checks on this port
  --stop-after SECONDS     shutdown grace period (default: 25)
  --heartbeat-interval SECONDS
                           how often to renew leases and check for cancellations (default: 10)
  --prefetch N             maximum jobs to claim in advance (default: 1000)
  --groups big|small       run only jobs in big groups, or only the rest
  --session-liveness       release this worker's groups as soon as it disconnects
  --poll                   poll once a second instead of waiting on the server
  --until-empty            exit when no job is ready
  --max-jobs N             exit after N jobs
  --max-memory SIZE        exit when memory usage exceeds SIZE, such as 500MB

Example: jobq --queue email=20 --health 8080 handlers.js`;
const DEFAULT_CONCURRENCY = 10;
const PARENT_PID = process.ppid;

function usageError(message: string): never {
	console.error(`jobq: ${message}\nTry "jobq --help".`);
	process.exit(2);
}

function parseNumber(text: string | undefined, pattern = /^[1-9]\d*$/): number | undefined {
	if (text !== undefined && !pattern.test(text)) usageError(`"${text}" is not a valid number`);
	return text === undefined ? undefined : Number(text);
}

function parseSecondsAsMs(text: string | undefined): number | undefined {
	const seconds = parseNumber(text, /^\d+(\.\d+)?$/);
	return seconds && seconds * 1000;
}

function parseByteSize(text: string): number {
	const size =
		/^([1-9]\d*) ?([kMG]B)?$/.exec(text) ??
		usageError(`invalid size "${text}": expected a value such as 500MB`);
	return Number(size[1]) * 1024 ** [undefined, 'kB', 'MB', 'GB'].indexOf(size[2]);
}

function parseQueue(text: string): QueueArgument {
	const [, name = text, jobs] = /^(.*)=(.*)$/.exec(text) ?? [];
	return [name, parseNumber(jobs)];
}

function readArguments() {
	const string = { type: 'string' } as const;
	const options = {
		queue: { type: 'string', short: 'q', multiple: true },
		name: string,
		health: string,
		'stop-after': string,
		'heartbeat-interval': string,
		prefetch: string,
		groups: string,
		'session-liveness': { type: 'boolean' },
		poll: { type: 'boolean' },
		'until-empty': { type: 'boolean' },
		'max-jobs': string,
		'max-memory': string,
		help: { type: 'boolean', short: 'h' },
	} as const;
	try {
		return parseArgs({ options, allowPositionals: true });
	} catch (error) {
		return usageError((error as Error).message);
	}
}

// Imports the modules, collects their middleware, and records their handle() and handleMany()
// calls. The calls are replayed later, because we can't create the worker until we know its queues.
async function loadModules(
	modules: string[],
): Promise<{ aroundJob: JobMiddleware[]; calls: HandleCall[] }> {
	const aroundJob = [];
	const calls: HandleCall[] = [];
	const recorder: Record<string, (...args: HandleArguments) => object> = {};
	for (const method of ['handle', 'handleMany'] as const) {
		recorder[method] = (...args) => {
			calls.push([method, ...args]);
			return recorder;
		};
	}
	for (const name of modules) {
		const exported = (await import(pathToFileURL(resolve(name)).href)) as HandlerModule;
		const loaded = exported.default;
		// TypeScript's CommonJS output nests the default export one level deeper.
		const register = loaded?.default ?? loaded;
		if (typeof register !== 'function') {
			usageError(
				`${name} must export a function such as (worker) => worker.handle(job, run)`,
			);
		}
		aroundJob.push(exported.aroundJob ?? loaded?.aroundJob ?? []);
		await register(recorder);
	}
	if (calls.length === 0)
		usageError(
			'no handlers are registered: call worker.handle(job, handler) in the exported function',
		);
	// Several modules may export the same middleware. Deduplicate it, or a payload could be
	// decrypted twice, for example.
	return { aroundJob: [...new Set(aroundJob.flat())], calls };
}

// Picks a default concurrency for each queue that has none. If the handlers of several queues share
// a pool, its connections are divided evenly among those queues.
function withDefaultSlots(queues: QueueArgument[], calls: HandleCall[]): Record<string, number> {
	const slots = new Map(queues);
	const uses = calls.flatMap(([, job, { tx } = {}]) =>
		[...slots.keys()]
			.filter((name) => overlaps(name, job.queue))
			.map((name): PoolUsage<string> => [tx, name]),
	);
	const pools = groupQueuesByPool(uses);
	const share = (name: string) => {
		const queuePools = pools.filter(([, names]) => names.includes(name));
		const shares = queuePools.map(([size, names]) => Math.floor(size / names.length));
		return queuePools.length === 0 ? DEFAULT_CONCURRENCY : Math.max(Math.min(...shares), 1);
	};
	return Object.fromEntries([...slots].map(([name, jobs]) => [name, jobs ?? share(name)]));
}

// npm and npx run the command through a shell, which exits on SIGTERM without forwarding the
// signal. Stop when that happens, or the orphaned worker would keep running old code after a
// deployment.
function stopWhenParentExits(worker: Worker): void {
	if (!/^['"]?jobq\b[^&]*$/.test(process.env.npm_lifecycle_script ?? '')) return;
	const timer = setInterval(() => {
		if (process.ppid === PARENT_PID) return;
		clearInterval(timer);
		void worker.stop();
	}, 200).unref();
}

async function main() {
	const { values, positionals } = readArguments();
	if (values.help) return console.log(USAGE);
	if (positionals.length === 0) usageError('specify at least one module that registers handlers');
	const options = {
		name: values.name,
		health: parseNumber(values.health),
		stopAfter: parseSecondsAsMs(values['stop-after']),
		heartbeatInterval: parseSecondsAsMs(values['heartbeat-interval']),
		prefetch: parseNumber(values.prefetch, /^\d+$/),
		groups: values.groups as WorkerOptions['groups'],
		sessionLiveness: values['session-liveness'],
		poll: values.poll,
		untilEmpty: values['until-empty'],
		maxJobs: parseNumber(values['max-jobs']),
		maxMemory:
			values['max-memory'] === undefined ? undefined : parseByteSize(values['max-memory']),
	};
	const queueArgs = values.queue?.map(parseQueue);
	const { aroundJob, calls } = await loadModules(positionals);
	const queues = withDefaultSlots(
		queueArgs ?? queuesOf(calls.map(([, job]) => job)).map((name) => [name, undefined]),
		calls,
	);
	const worker = new Worker(process.env.DATABASE_URL, { queues, aroundJob, ...options });
	// The arguments come from the application, and the worker validates them.
	for (const [method, ...args] of calls)
		(worker[method] as (...callArgs: unknown[]) => void)(...args);
	stopWhenParentExits(worker);
	return worker.runUntilSignal();
}

// Exit explicitly, because the application's pools and timers would keep the process alive.
main().then(
	() => process.exit(0),
	(error) => {
		console.error(error);
		process.exit(1);
	},
);
