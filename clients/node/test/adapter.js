// The Node.js adapter for the conformance tests. See clients/conformance/README.md for the
// protocol.
'use strict';

const { AsyncLocalStorage } = require('async_hooks');
const readline = require('readline');
const { setTimeout: sleep } = require('timers/promises');
const { Pool } = require('pg');
const jobq = require('..');
const drivers = require('./drivers');
const { enqueueEach } = require('./enqueue-each');
const programs = require('./programs');

const url = process.env.JOBQ_URL;
const me = process.env.JOBQ_WORKER;
const pool = new Pool({ connectionString: url, max: 4 });
pool.on('error', () => {});
const opened = {};
const mark = new AsyncLocalStorage();
// Middleware options for new Worker() and defineJob().
const middleware = { worker: { aroundJob: [watchAborts] }, definition: {} };
let worker;

const tell = (line) => process.stdout.write(`${JSON.stringify(line)}\n`);
const native = (value) => value?.ms ?? (value?.time ? new Date(value.time) : value);
const camel = (options = {}) =>
	Object.fromEntries(
		Object.entries(options).map(([name, value]) => [
			name.replace(/_(\w)/g, (_, letter) => letter.toUpperCase()),
			native(value),
		]),
	);

function backoff(attempt, error) {
	tell({ event: 'backoff', attempt });
	if (error.message === 'no delay') return null;
	if (error.message === 'throw') throw new Error('broken backoff');
	if (error.message === 'give up') return new jobq.Discard('enough');
	if (error.message === 'throw discard') throw new jobq.Discard('enough');
	if (error.message === 'negative') return -1000;
	return attempt * 3600000;
}

const define = (name, options) =>
	jobq.defineJob(name, {
		backoff: process.env.JOBQ_BACKOFF && backoff,
		...options,
		...middleware.definition,
	});

function jobOf({ name, queue, defaults }) {
	const options = camel(defaults);
	for (const [option, value] of Object.entries(options)) {
		if (Array.isArray(value)) options[option] = (payload) => value[payload];
	}
	return define(name ?? 'do', { queue, ...options });
}

class Undone extends Error {}

// Runs work() in a transaction on the command's driver, then commits or rolls back as requested.
async function within({ driver = 'pg', end = 'commit' }, work) {
	opened[driver] ??= await drivers[driver](url);
	let result;
	try {
		await opened[driver].begin(async (tx) => {
			result = await work(tx);
			if (end === 'rollback') throw new Undone();
		});
	} catch (error) {
		if (!(error instanceof Undone)) throw error;
	}
	return result;
}

// Handler actions

const signed = (text) => text.replaceAll('{worker}', me);
const odd = (text) => text.replace('{nul}', '\0').replace('{long}', 'é'.repeat(20000));

async function runChildren(job, method, [name, queue, payloads, options, defaults]) {
	const child = jobOf({ queue, defaults });
	const value = await job[method](name, child, payloads, camel(options));
	tell({ event: 'stepped', job: job.id, name, value });
}

const actions = {
	sleep: (ms, { job }) => sleep(ms, undefined, { signal: job.signal }),
	deaf: (ms) => sleep(ms),
	block: (ms) => {
		Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
	},
	fail: (text) => {
		throw new Error(odd(text));
	},
	cause: (text) => {
		throw new Error(`no invoice ${'x'.repeat(20000)}`, { cause: new Error(odd(text)) });
	},
	fail_until: (attempt, { job }) => {
		if (job.attempt < attempt) throw new Error('too early');
	},
	retry_in: (delay) => {
		throw new jobq.RetryIn(delay);
	},
	discard: (reason) => {
		throw new jobq.Discard(odd(reason));
	},
	snooze: (delay) => {
		throw new jobq.Snooze(...[delay].flat());
	},
	cool_down: ([delay, coolDown]) => {
		throw new jobq.Snooze(delay, { coolDown });
	},
	log: (value, { job }) => job.log(typeof value === 'string' ? odd(value) : value),
	logs: (count, { job }) => {
		for (let n = 1; n <= count; n++) job.log(n);
	},
	set_cost: (cost, { job }) => job.setCost(cost),
	first: (action, context) => (context.job.attempt === 1 ? act(action, context) : undefined),
	progress: (value, { job }) => job.progress(value),
	step: async ([name, value], { job }) => {
		const stored = await job.step(name, () => {
			tell({ event: 'step', job: job.id, name });
			return value;
		});
		tell({ event: 'stepped', job: job.id, name, value: stored });
	},
	save_checkpoint: (value, { job }) =>
		job.saveCheckpoint(typeof value === 'string' ? odd(value) : value),
	checkpoint: (_, { job }) =>
		tell({ event: 'checkpoint', job: job.id, value: job.checkpoint ?? null }),
	bad_step: (name, context) => actions.step([name, 'a\0b'], context),
	catch: ([action, value], context) => act({ [action]: value }, context).catch(() => {}),
	rescue: ([action, value], context) =>
		act({ [action]: value }, context).catch((error) => {
			if (!(error instanceof jobq.StepFailed || error instanceof jobq.ChildFailed))
				throw error;
			const { step = null, message, interrupted = false } = error;
			tell({ event: 'rescued', job: context.job.id, step, message, interrupted });
		}),
	finally: ([action, value], context) =>
		act({ [action]: value }, context).finally(() => actions.step(['cleanup', null], context)),
	undo: ([[action, value], undoing], context) =>
		act({ [action]: value }, context).catch(async (error) => {
			await actions.catch(undoing, context);
			throw error;
		}),
	last_attempt: (label, { job }) =>
		tell({ event: 'last_attempt', job: job.id, label, value: job.isLastAttempt }),
	in_step: ([name, action, value], context) =>
		context.job.step(name, () => actions[action](value, context)),
	limited: ([name, maxAttempts, action, value], context) => {
		const work = () => {
			tell({ event: 'step', job: context.job.id, name });
			return actions[action](value, context);
		};
		return context.job.step(name, work, { maxAttempts });
	},
	continue: ([payload, delay], { job }) => job.continueAsNew(payload, { delay }),
	tally: async ([counts, left], context) => {
		const { job } = context;
		for (let i = 0; i < 10; i++) {
			const [sender, n] = await job.suspend('m');
			if (n !== counts[sender]++) throw new jobq.Discard(`${sender} sent ${n} out of order`);
		}
		if (left > 1) await job.continueAsNew([{ tally: [counts, left - 1] }]);
		context.result = counts;
	},
	suspend: async ([name, timeout], { job }) => {
		const payload = await job.suspend(name, { timeout });
		tell({ event: 'signal', job: job.id, name, payload });
	},
	suspend_until: (time, { job }) => job.suspend('timer', { runAt: native(time) }),
	any_of: async ([wait, anyOf, timeout], { job }) => {
		const first = await job.suspend(wait, { anyOf, timeout });
		tell({ event: 'signal', job: job.id, name: null, payload: null, ...first });
	},
	run: (value, { job }) => runChildren(job, 'run', value),
	run_many: (value, { job }) => runChildren(job, 'runMany', value),
	start: async ([name, queue, payload], { job, started }) => {
		started[name] = await job.start(name, jobOf({ queue }), payload);
	},
	result: async (name, { job, started }) =>
		tell({ event: 'stepped', job: job.id, name, value: await started[name].result() }),
	sql: (text, { tx }) => (tx ?? pool).query(signed(text)),
	swallow: (text, { tx }) => (tx ?? pool).query(signed(text)).catch(() => {}),
	return: (value, context) => {
		context.result = JSON.parse(signed(JSON.stringify(value)));
	},
	returned: async ([action, value], context) => {
		context.result = await act({ [action]: value }, context).catch((outcome) => outcome);
		return context.result;
	},
	bad_result: (_, context) => {
		context.result = 'a\0b';
	},
	mark: (text, { job }) => {
		tell({ event: 'marked', job: job.id, found: mark.getStore() ?? null });
		mark.enterWith(text);
	},
	big_result: (length, context) => {
		context.result = 'x'.repeat(length);
	},
	parallel: (list, context) => Promise.all(list.map((action) => act(action, context))),
	sequence: async (list, context) => {
		for (const action of list) await act(action, context);
	},
	after: ([ms, action], context) => sleep(ms).then(() => act(action, context)),
	program: async ([body, suffix, isChild], context) => {
		context.result = await programs.runProgram(body, suffix, context.job, context.tx, isChild);
	},
	exit: (status) => process.exit(status),
};

async function act(action, context) {
	const [[name, value]] = Object.entries(action);
	await actions[name](value, context);
}

async function handler(list, job, tx) {
	tell({
		event: 'started',
		job: job.id,
		round: job.round,
		key: job.idempotencyKey,
		attempt: job.attempt,
		name: job.name,
		group: job.groupKey,
		priority: job.priority,
		enqueued_at: job.enqueuedAt.getTime(),
	});
	let how = 'raised';
	try {
		const context = { job, tx, started: {} };
		for (const action of list) await act(action, context);
		how = 'returned';
		return context.result;
	} finally {
		tell({ event: 'ended', job: job.id, how });
	}
}

const refuse = () => Promise.reject(new Error('no such tenant'));

async function handleChunk(lists, jobs) {
	tell({ event: 'chunk', size: lists.length });
	if (lists.some((list) => list[0]?.poison)) throw new Error('poison');
	const outcomes = [];
	for (const [n, list] of lists.entries()) {
		outcomes.push(await handler(list, jobs[n]).catch((error) => error));
	}
	return outcomes;
}

async function follow({ job, after }) {
	const followed = { event: 'followed', lines: 0, last: null };
	for await (const { lineNo, attempt, line } of jobq.follow(pool, job, { startAfter: after })) {
		if (lineNo <= 10) tell({ event: 'line', line_no: lineNo, attempt, line });
		followed.lines++;
		followed.last = line;
	}
	tell(followed);
}

async function subscribe({ queue, events }) {
	const subscription = await jobq.subscribe(pool, queue, { events });
	(async () => {
		for await (const { event, jobId } of subscription) {
			tell({ event: 'reported', kind: event, job: jobId });
		}
	})().catch(console.error);
}

function strict(payload) {
	if (!Array.isArray(payload)) throw new TypeError('the payload is not an array');
	return payload;
}

// Commands from the test runner

function write(fields, message) {
	console.error(message, ...Object.entries(fields).map((field) => field.join('=')));
}

const logger = { info: write, warn: write, error: write };

function seal(jobs, next) {
	for (const job of jobs) {
		job.payload = { sealed: job.payload };
		job.headers.tenant = 'shop';
	}
	return next();
}

function unseal(job, next) {
	job.payload = job.payload.sealed;
	return next();
}

// This is middleware, because a handler that reads job.signal loses its result after an abort.
function watchAborts(job, next) {
	job.signal.addEventListener('abort', () => {
		tell({ event: 'aborted', job: job.id, reason: job.signal.reason });
		programs.recordAbort(job);
	});
	return next();
}

async function observe(job, next) {
	tell({ event: 'entered', job: job.id, tenant: job.headers.tenant });
	const error = await next().catch((thrown) => thrown.message);
	tell({ event: 'left', job: job.id, error: error ?? null, outcome: job.outcome });
}

function addMiddleware() {
	middleware.worker = { aroundJob: [watchAborts, observe] };
	middleware.definition = { aroundEnqueue: [seal], aroundJob: [unseal] };
}

async function collect(iterator) {
	const items = [];
	for await (const item of iterator) items.push(item);
	return items;
}

const payloadsOf = (jobs) => jobs.map((job) => job.payload);

const summarize = (info) =>
	info && {
		name: info.name,
		paused: info.paused,
		ready: info.counts.ready,
		completed_total: info.completedTotal,
		max_attempts: info.settings.maxAttempts,
		rate_limit: info.settings.rateLimit,
		lease: info.settings.lease,
		has_oldest: info.oldestReadyAge !== null,
	};

// Wrappers that reduce API results to the fields that the scenarios compare.
const summarized = {
	listJobs: async (...args) => payloadsOf(await collect(jobq.listJobs(...args))),
	listJobsPage: async (db, queue, options) => {
		const pages = [];
		let cursor = null;
		do {
			const page = await jobq.listJobsPage(db, queue, { ...options, cursor });
			pages.push(payloadsOf(page.jobs));
			cursor = page.cursor;
		} while (cursor !== null);
		return pages;
	},
	queryJobs: async (db, query) => {
		const { jobs, total } = await jobq.queryJobs(db, query);
		return { payloads: payloadsOf(jobs), total };
	},
	listWorkers: async (db, queue) => {
		const workers = await jobq.listWorkers(db, { queue });
		return workers.map((info) => ({ ...info, total_slots: info.totalSlots }));
	},
	listBatchMembers: (db, batch) => collect(jobq.listBatchMembers(db, batch)),
	getQueue: async (db, queue) => summarize(await jobq.getQueue(db, queue)),
	listQueues: async (db) => (await jobq.listQueues(db)).map(summarize),
	explainJob: async (db, id) =>
		(await jobq.explainJob(db, id)).filter(({ fix }) => fix).map(({ kind }) => kind),
	listSchedules: (db, queue) => collect(jobq.listSchedules(db, { queue })),
};

function readResult(info) {
	try {
		return info.result;
	} catch (error) {
		if (error instanceof jobq.ResultDropped) return null;
		throw error;
	}
}

async function useClient(db, { call, job, jobs, queue, key, options, timeout }) {
	const last = timeout ? { timeout } : options && camel(options);
	const args = [job, jobs, queue, key, last].filter((arg) => arg !== undefined);
	const [name] = Object.keys(camel({ [call]: true }));
	const value = await (summarized[name] ?? jobq[name])(db, ...args);
	if (!value?.state) return value;
	const { lastError: last_error, errorKind: error_kind, resultDropped: result_dropped } = value;
	return {
		...value,
		payload: null,
		result: readResult(value),
		last_error,
		error_kind,
		result_dropped,
	};
}

async function runInTransaction(tx, { queue, jobs, ahead }) {
	const kinds = { do: define('do', { queue }), tx: define('tx', { queue }) };
	new jobq.Worker(url, { queues: { [queue]: 1 } })
		.handle(kinds.do, handler)
		.handle(kinds.tx, { tx: pool }, handler);
	const ids = [];
	for (const one of jobs) {
		ids.push(await kinds[one.name].enqueue(tx, one.payload, camel(one.options)));
	}
	await jobq.runAll(tx, Object.values(kinds), { ahead, ignoreErrors: true });
	const states = [];
	for (const id of ids) states.push((await jobq.getJob(tx, id)).state);
	return states;
}

const commands = {
	enqueue: (c) => within(c, (tx) => jobOf(c).enqueue(tx, c.payload, camel(c.options))),
	enqueue_many: (c) => within(c, (tx) => jobOf(c).enqueueMany(tx, c.payloads, camel(c.options))),
	enqueue_each: (c) => enqueueEach(url, jobOf(c), c, tell),
	batch: (c) =>
		within(c, async (tx) => {
			const batch = await jobOf(c).openBatch(tx, c.payload, camel(c.options));
			await jobOf({ queue: c.queue }).enqueueMany(tx, c.members, { batch });
			await jobq.closeBatch(tx, batch);
			return batch;
		}),
	schedule: (c) => {
		const options = { name: c.schedule_name, ...camel(c.options) };
		return within(c, (tx) => jobOf(c).schedule(tx, c.cron, c.payload, options));
	},
	signal: (c) => within(c, (tx) => jobq.signal(tx, c.job, c.name, c.payload)),
	enqueued: (c) => within(c, (tx) => jobq.enqueued(tx, jobOf(c))),
	client: (c) => within(c, (tx) => useClient(tx, c)),
	run_all: (c) => within({ end: 'rollback' }, (tx) => runInTransaction(tx, c)),
	perform: ({ payload, signals }) => {
		new jobq.Worker(url, { queues: {} }).handle(programs.child, handler);
		return programs.child.perform(payload, { signals });
	},
	shard_of: ({ job }) => jobq.shardOf(job),
	follow: (c) => void follow(c),
	subscribe,
	middleware: addMiddleware,
	set_queues: ({ queues }) => worker.setQueues(queues),
	health: () => worker.health(),
	start: ({ queues, options: { urls, also, declare = [], chunk, processes, ...options } }) => {
		const { embedded, ...given } = camel(options);
		const database = urls ? async () => (urls.length > 1 ? urls.shift() : urls[0]) : url;
		worker = new jobq.Worker(database, {
			queues,
			name: me,
			logger,
			...middleware.worker,
			...given,
		});
		if (also) worker.handle(define(also, { queue: '*' }), handler);
		if (chunk) {
			const [size, wait] = chunk;
			worker.handleMany(define('many', { queue: 'q' }), { size, wait }, handleChunk);
		}
		const apart = processes && jobq.inSubprocess(module.filename);
		for (const [name, queue, limits] of declare) {
			const definition = jobq.defineJob(name, { queue, ...camel(limits) });
			worker.handle(definition, limits ? apart || handler : () => queue);
		}
		worker.handle(define('do', { queue: '*' }), apart || handler);
		worker.handle(define('tx', { queue: '*' }), { tx: pool }, handler);
		worker.handle(define('refused', { queue: '*' }), { tx: refuse }, handler);
		worker.handle(define('strict', { queue: '*', parse: strict }), handler);
		if (embedded) process.on('SIGTERM', () => worker.stop());
		const running = mark.run('start', () => worker[embedded ? 'run' : 'runUntilSignal']());
		worker.done = running.then(() => tell({ event: 'exit', healthy: worker.health().healthy }));
		worker.done.then(
			() => process.exit(0),
			(error) => {
				console.error(error);
				process.exit(1);
			},
		);
	},
	stop: ({ grace, wait = true }) => {
		worker.stop(grace);
		return wait ? worker.done : null;
	},
};

async function obey(line) {
	const command = JSON.parse(line);
	try {
		tell({ id: command.id, result: (await commands[command.cmd](command)) ?? null });
	} catch (error) {
		tell({ id: command.id, error: { sqlstate: error.code, message: error.message } });
	}
}

// With the "processes" option, this file also runs as the handler's child process.
if (!jobq.serveHandler(handler)) {
	readline
		.createInterface({ input: process.stdin })
		.on('line', obey)
		.on('close', () => process.exit(0));
	tell({ event: 'up', drivers: Object.keys(drivers) });
}
