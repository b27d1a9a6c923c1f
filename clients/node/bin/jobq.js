#!/usr/bin/env node
// The command that starts a worker.
'use strict';

const { resolve } = require('path');
const { pathToFileURL } = require('url');
const { parseArgs } = require('util');
const { Worker } = require('..');
const { poolsOf } = require('../src/pools');
const { covers } = require('../src/slots');

const USAGE = `usage: jobq [OPTION ..] MODULE ..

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
const CONCURRENCY = 10;
const PARENT = process.ppid;

function refuse(message) {
	console.error(`jobq: ${message}\nTry "jobq --help".`);
	process.exit(2);
}

function number(text, pattern = /^[1-9]\d*$/) {
	if (text !== undefined && !pattern.test(text)) refuse(`"${text}" is not a valid number`);
	return text && Number(text);
}

function milliseconds(seconds) {
	return seconds === undefined ? undefined : number(seconds, /^\d+(\.\d+)?$/) * 1000;
}

function bytes(text) {
	const size = /^([1-9]\d*) ?([kMG]B)?$/.exec(text) ?? refuse(`"${text}" is no size like 500MB`);
	return size[1] * 1024 ** [undefined, 'kB', 'MB', 'GB'].indexOf(size[2]);
}

function queue(text) {
	const [, name = text, jobs] = /^(.*)=(.*)$/.exec(text) ?? [];
	return [name, number(jobs)];
}

function readArguments() {
	const string = { type: 'string' };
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
	};
	try {
		return parseArgs({ options, allowPositionals: true });
	} catch (error) {
		return refuse(error.message);
	}
}

// Returns the middleware of the modules, and their calls as [method, definition, ...arguments]. The
// worker is made later, when its queues are known.
async function load(modules) {
	const aroundJob = [];
	const calls = [];
	const recorder = {};
	for (const method of ['handle', 'handleMany']) {
		recorder[method] = (...args) => {
			calls.push([method, ...args]);
			return recorder;
		};
	}
	for (const name of modules) {
		const exported = await import(pathToFileURL(resolve(name)));
		const loaded = exported.default;
		const register = loaded?.default ?? loaded; // TypeScript's output for CommonJS
		if (typeof register !== 'function') {
			refuse(`${name} must export a function such as (worker) => worker.handle(job, run)`);
		}
		aroundJob.push(exported.aroundJob ?? loaded.aroundJob ?? []);
		await register(recorder);
	}
	if (calls.length === 0) refuse('there is no job to run: no module has called handle()');
	// Several modules can export the same middleware, which must not decrypt a payload twice.
	return { aroundJob: [...new Set(aroundJob.flat())], calls };
}

// Takes pairs of a queue and its slots, and fills in the slots that are undefined. Queues whose
// handlers have the same pool share its connections.
function withDefaultSlots(queues, calls) {
	const slots = new Map(queues);
	const uses = calls.flatMap(([, job, { tx } = {}]) =>
		[...slots.keys()].filter((name) => covers(name, job.queue)).map((name) => [tx, name]),
	);
	const pools = poolsOf(uses);
	const share = (name) => {
		const own = pools.filter(([, names]) => names.includes(name));
		const shares = own.map(([size, names]) => Math.floor(size / names.length));
		return own.length === 0 ? CONCURRENCY : Math.max(Math.min(...shares), 1);
	};
	return Object.fromEntries([...slots].map(([name, jobs]) => [name, jobs ?? share(name)]));
}

// npx and npm start the command in a shell, which SIGTERM ends without passing it on. The worker
// would then run for ever, with the code of an old deployment.
function stopWithShell(worker) {
	if (!/^['"]?jobq\b[^&]*$/.test(process.env.npm_lifecycle_script ?? '')) return;
	const timer = setInterval(() => {
		if (process.ppid === PARENT) return;
		clearInterval(timer);
		worker.stop();
	}, 200).unref();
}

async function main() {
	const { values, positionals } = readArguments();
	if (values.help) return console.log(USAGE);
	if (positionals.length === 0) refuse('name a module with the handlers');
	const options = {
		name: values.name,
		health: number(values.health),
		stopAfter: milliseconds(values['stop-after']),
		heartbeatInterval: milliseconds(values['heartbeat-interval']),
		prefetch: number(values.prefetch, /^\d+$/),
		groups: values.groups,
		sessionLiveness: values['session-liveness'],
		poll: values.poll,
		untilEmpty: values['until-empty'],
		maxJobs: number(values['max-jobs']),
		maxMemory: values['max-memory'] && bytes(values['max-memory']),
	};
	const given = values.queue?.map(queue);
	const { aroundJob, calls } = await load(positionals);
	const queues = withDefaultSlots(given ?? calls.map(([, job]) => [job.queue]), calls);
	const worker = new Worker(process.env.DATABASE_URL, { queues, aroundJob, ...options });
	for (const [method, ...args] of calls) worker[method](...args);
	stopWithShell(worker);
	return worker.runUntilSignal();
}

// The pools and timers of the application would keep the process alive.
main().then(
	() => process.exit(0),
	(error) => {
		console.error(error);
		process.exit(1);
	},
);
