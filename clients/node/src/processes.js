// Runs handlers in child processes (see child.js), one job at a time in each.
//
// The worker keeps the connections and leases. A handler can therefore block its event loop or
// crash without affecting other jobs, and can be killed if it ignores an abort.
'use strict';

const { fork } = require('child_process');
const { accessSync } = require('fs');
const path = require('path');
const { fileURLToPath } = require('url');
const { serialize, deserialize } = require('v8');
const { AS_CHILD } = require('./child');
const { HAS_STEP, AWAIT } = require('./children');
const { pack, unpack } = require('./error-copy');
const json = require('./json');
const { STDIO, LIFELINE, EXIT_WITHIN } = require('./lifeline');
const { MAX_MEMORY } = require('./limits');
const { Snooze } = require('./outcomes');
const { unserializable } = require('./step-result');

const KILL_AFTER = 2000; // what a handler has after its abort; less than a stopping worker waits
const LONGEST_IDLE = 60000;
const LONGEST_START = 30000; // until the file calls serveHandler()

// The method of a handler with which a worker lets a job wait for its process. The symbols are
// global, because the two can come from different copies of the library.
const WITH_PROCESS = Symbol.for('jobq.withProcess');
const NOT_BEGUN = Symbol.for('jobq.notBegun'); // what it returns if the job has waited too long

// With these options of Node.js, a child would run something else than its file, or ask for the
// port of the worker's debugger. It gets all others, such as a loader for TypeScript.
const NOT_FOR_CHILDREN = /^(-e|-pe?|--(eval|print|input-type|test|(inspect|watch)[\w-]*))(=|$)/;

// Returns a value that serializes, or fails to, just as the step's result did in the child.
function unpackStep({ text, error }) {
	return text === undefined ? unserializable(unpack(error)) : json.parse(text);
}

// What a child can ask of its job.
const CALLS = {
	progress: (job, value) => job.progress(value),
	log: (job, value) => job.log(value),
	setCost: (job, cost) => job.setCost(cost),
	suspend: (job, name, options) => job.suspend(name, options),
	step: (job, name, packed) => job.step(name, () => unpackStep(packed)),
	hasStep: (job, name) => job[HAS_STEP](name),
	await: (job, ...args) => job[AWAIT](...args),
};

function optionsOfChild() {
	let keep = true;
	return process.execArgv.filter((word) => {
		// Any other word is the value of the option before it.
		if (word.startsWith('-')) keep = !NOT_FOR_CHILDREN.test(word);
		return keep;
	});
}

// Only serveHandler() makes a process end with its worker, so the worker kills those before it.
const starting = new Set();
const killStarting = () => starting.forEach((child) => child.kill());

class Child {
	alive = true;
	idleTimer = null;
	stoppedAtStart = false;
	tooLarge = false; // it exceeded maxMemory after a job
	#file;
	#followsStopped;
	#process;
	#server = null; // the id in its messages, once it has called serveHandler()
	#startTimer;
	#onStarted = null;
	#error = null; // why it has ended
	#job = null;
	#settle = null; // of the promise of run()

	constructor(file, followsStopped) {
		this.#file = file;
		this.#followsStopped = followsStopped;
		// In a process group of its own, so that kill() also ends what the handler has started.
		const detached = process.platform !== 'win32';
		const options = { serialization: 'advanced', detached, execArgv: optionsOfChild() };
		this.#process = fork(file, [AS_CHILD], { ...options, stdio: STDIO })
			.on('message', (message) => this.#hear(message))
			.on('error', (error) => this.#ended(error))
			.on('exit', (status, signal) => this.#exited(status, signal));
		// The pipe must not keep the worker alive. A process that failed to spawn has no pipes.
		this.#process.stdio?.[LIFELINE]?.on('error', () => {}).unref?.();
		const late = () => this.#neverServed(`has run for ${LONGEST_START / 1000} s`);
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
	async started(patience, signal) {
		if (!starting.has(this) || signal.aborted) return true;
		let timer;
		try {
			this.#keepProgramAlive(true);
			return await new Promise((resolve) => {
				this.#onStarted = () => resolve(true);
				signal.addEventListener('abort', this.#onStarted);
				if (patience < LONGEST_START) timer = setTimeout(resolve, patience, false);
			});
		} finally {
			clearTimeout(timer);
			signal.removeEventListener('abort', this.#onStarted);
			this.#keepProgramAlive(false);
		}
	}

	// The caller has waited for started().
	async run(payload, job) {
		if (!this.alive) throw this.#error;
		if (job.signal.aborted) throw new Error('the job was aborted before its handler began');
		let timer;
		const abort = () => {
			this.#send({ abort: job.signal.reason });
			timer = setTimeout(() => this.kill(), KILL_AFTER);
		};
		try {
			this.#keepProgramAlive(true);
			this.#job = job;
			return await new Promise((resolve, reject) => {
				this.#settle = { resolve, reject };
				const { id, token, name, queue, attempt, maxAttempts, groupKey, headers } = job;
				const { priority, enqueuedAt } = job;
				const fields = { id, token, name, queue, attempt, maxAttempts, groupKey, headers };
				const maxMemory = job[MAX_MEMORY];
				this.#send({ run: { ...fields, priority, enqueuedAt }, payload, maxMemory });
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
			process.kill(-this.#process.pid, 'SIGKILL');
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

	#keepProgramAlive(keep) {
		for (const handle of [this.#process, this.#process.channel]) {
			// The channel of Bun has neither method.
			if (keep) handle?.ref?.();
			else handle?.unref?.();
		}
	}

	// If it fails, the event exit tells why.
	#send(message) {
		this.#process.send({ jobq: this.#server, ...message }, () => {});
	}

	#ready(server) {
		if (this.serves) {
			// A throw would reject the job too late if its result is the next message.
			const text = `${this.#file} and its imports call serveHandler() more than once`;
			this.#ended(new Error(text));
			return;
		}
		this.#server = server;
		this.#endStart();
	}

	#exited(status, signal) {
		const how = signal ? `by signal ${signal}` : `with status ${status}`;
		this.stoppedAtStart = !this.serves && ['SIGTERM', 'SIGINT'].includes(signal);
		if (this.serves) {
			this.#ended(new Error(`the process of the handler has ended ${how}`));
		} else if (this.stoppedAtStart && !this.#followsStopped) {
			// A service manager signals all processes, and only serveHandler() makes one ignore
			// that. The job has not begun, so it loses no attempt. If the next process ends like
			// that, too, the file does it itself, and its jobs must not snooze for ever.
			this.#ended(new Snooze('1 s', `the process of the handler got ${signal} at its start`));
		} else this.#neverServed(`has ended ${how}`);
	}

	#neverServed(what) {
		this.#ended(
			new Error(
				`the process of ${this.#file} ${what} without calling serveHandler(handler). ` +
					'If it has failed, the standard error of the worker says why',
			),
		);
	}

	#ended(error) {
		this.#error ??= error;
		this.kill();
		this.#settle?.reject(error);
	}

	// The libraries of a handler can send messages, too.
	#hear(message) {
		if (typeof message?.jobq === 'string') this.#obey(message).catch((e) => this.#ended(e));
	}

	async #obey(message) {
		if (message.ready) this.#ready(message.jobq);
		// A handler can still call after the end of its job.
		if (this.#job === null || message.job !== this.#job.id) return;
		if (message.tooLarge) this.tooLarge = true;
		if ('result' in message) this.#settle.resolve(message.result);
		else if ('error' in message) this.#settle.reject(unpack(message.error));
		else {
			const { call, args, number } = message;
			try {
				this.#send({ number, value: await CALLS[call](this.#job, ...args) });
			} catch (error) {
				this.#send({ number, error: pack(error) });
			}
		}
	}
}

// Throws if a part of what parse has made would reach the child without its class.
function checkClasses(value, copy, seen = new Set()) {
	if (typeof value !== 'object' || value === null || seen.has(value)) return;
	seen.add(value);
	const name = value.constructor?.name;
	if (name !== undefined && name !== copy?.constructor?.name) {
		throw new TypeError(
			`an instance of ${name} cannot go to the process of the handler: make it there, ` +
				'and not in parse',
		);
	}
	if (ArrayBuffer.isView(value)) return;
	for (const key of Object.keys(value)) checkClasses(value[key], copy[key], seen);
}

// The processes of one file.
class Pool {
	#file;
	#idle = []; // the next one is the last
	#stopped = false; // the last process was stopped at its start
	#keeps = 0; // idle processes that stay for ever

	constructor(file) {
		this.#file = file;
	}

	// Runs a job, however long it has to wait for its process.
	run(payload, job) {
		return this.withProcess(Infinity, job.signal, (run) => run(payload, job));
	}

	// Calls use(handler) with a handler that runs a job in one process, and returns its result.
	// Returns NOT_BEGUN instead if the start takes more than patience milliseconds. The process
	// then continues to start, for the next job.
	async withProcess(patience, signal, use) {
		while (this.#idle.length > 0 && !this.#idle.at(-1).alive) {
			const ended = this.#idle.pop();
			this.#stopped ||= ended.stoppedAtStart;
			// If all starts failed while no job waits, no job would ever get their error.
			if (ended.hasFailedToStart) patience = Infinity;
		}
		const child = this.#idle.pop() ?? new Child(this.#file, this.#stopped);
		clearTimeout(child.idleTimer);
		const hasServed = child.serves;
		const run = async (payload, job) => {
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

	#rest(child) {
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

// Returns a handler that starts the file as a child process, where it calls serveHandler(). There
// is one process for each running job, and it serves later jobs, too.
function inSubprocess(module) {
	const file = /^file:/.test(module) ? fileURLToPath(module) : path.resolve(module);
	accessSync(file);
	const pool = new Pool(file);
	const handler = async (payload, job, tx) => {
		if (tx !== undefined) throw new TypeError('inSubprocess() does not support the option tx');
		return pool.run(payload, job);
	};
	handler[WITH_PROCESS] = (...args) => pool.withProcess(...args);
	return handler;
}

module.exports = { inSubprocess, WITH_PROCESS, NOT_BEGUN };
