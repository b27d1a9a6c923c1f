// Runs a handler in child processes, one job at a time in each. child.js is their side.
//
// The worker keeps the connections and the leases. So a handler can block its event loop or crash
// without harm to other jobs, and the worker can kill one that ignores its abort.
'use strict';

const { fork } = require('child_process');
const { accessSync } = require('fs');
const path = require('path');
const { fileURLToPath } = require('url');
const { serialize, deserialize } = require('v8');
const { AS_CHILD } = require('./child');
const { HAS_STEP, AWAIT } = require('./children');
const { pack, unpack } = require('./error-copy');
const { TIME_LEFT } = require('./job');
const { Snooze, NotBegun } = require('./outcomes');

const KILL_AFTER = 2000; // what a handler has after its abort; less than a stopping worker waits
const LONGEST_IDLE = 60000;
const LONGEST_START = 30000; // until the file calls serveHandler()

// With these options of Node.js, a child would run something else than its file, or ask for the
// port of the worker's debugger. It gets all others, such as a loader for TypeScript.
const NOT_FOR_CHILDREN = /^(-e|-pe?|--(eval|print|input-type|test|(inspect|watch)[\w-]*))(=|$)/;

// What a child can ask of its job.
const CALLS = {
	progress: (job, value) => job.progress(value),
	log: (job, value) => job.log(value),
	setCost: (job, cost) => job.setCost(cost),
	suspend: (job, name, options) => job.suspend(name, options),
	step: (job, name, result) => job.step(name, () => result),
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

class Child {
	alive = true;
	idleTimer = null;
	stoppedAtStart = false;
	unreported = null; // why its start has failed, if no job was waiting for it then
	#file;
	#followsStopped;
	#process;
	#server = null; // the id in its messages, once it has called serveHandler()
	#unsent = null; // the message with the job that waits for that
	#startTimer;
	#job = null;
	#settle = null; // of the promise of run()

	constructor(file, followsStopped) {
		this.#file = file;
		this.#followsStopped = followsStopped;
		// In a process group of its own, so that kill() also ends what the handler has started.
		const detached = process.platform !== 'win32';
		const options = { serialization: 'advanced', detached, execArgv: optionsOfChild() };
		this.#process = fork(file, [AS_CHILD, String(process.pid)], options)
			.on('message', (message) => this.#hear(message))
			.on('error', (error) => this.#ended(error))
			.on('exit', (status, signal) => this.#exited(status, signal));
		const late = () => this.#neverServed(`has run for ${LONGEST_START / 1000} s`);
		this.#startTimer = setTimeout(late, LONGEST_START).unref();
	}

	get isReady() {
		return this.#server !== null;
	}

	// Throws NotBegun if the start of the process takes a tenth of the time that the job has left.
	// The process then continues to start, for the next job.
	async run(payload, job) {
		if (this.unreported) throw this.unreported;
		let timer;
		const abort = () => {
			if (this.isReady) {
				this.#send({ abort: job.signal.reason });
				timer = setTimeout(() => this.kill(), KILL_AFTER);
			} else this.#ended(new Error('the job was aborted while its process was starting'));
		};
		const patience = (job[TIME_LEFT] ?? Infinity) / 10;
		const isLimited = !this.isReady && patience < LONGEST_START;
		const giveBack = isLimited ? setTimeout(() => this.#giveBack(), patience) : null;
		try {
			this.#keepProgramAlive(true);
			this.#job = job;
			return await new Promise((resolve, reject) => {
				this.#settle = { resolve, reject };
				const { id, token, name, queue, attempt, maxAttempts, groupKey, headers } = job;
				const fields = { id, token, name, queue, attempt, maxAttempts, groupKey, headers };
				if (this.isReady) this.#send({ run: fields, payload });
				else this.#unsent = { run: fields, payload };
				if (job.signal.aborted) abort();
				else job.signal.addEventListener('abort', abort);
			});
		} finally {
			job.signal.removeEventListener('abort', abort);
			clearTimeout(timer);
			clearTimeout(giveBack);
			this.#job = this.#settle = this.#unsent = null;
			this.#keepProgramAlive(false);
		}
	}

	#giveBack() {
		if (this.isReady) return;
		this.#unsent = null;
		this.#settle.reject(new NotBegun('the process of the handler is still starting'));
	}

	kill() {
		if (!this.alive) return;
		this.alive = false;
		clearTimeout(this.#startTimer);
		try {
			process.kill(-this.#process.pid, 'SIGKILL');
		} catch {
			this.#process.kill('SIGKILL'); // it has no process group
		}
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
		if (this.isReady) {
			// A throw would reject the job too late if its result is the next message.
			const text = `${this.#file} and its imports call serveHandler() more than once`;
			this.#ended(new Error(text));
			return;
		}
		clearTimeout(this.#startTimer);
		this.#server = server;
		if (this.#unsent) this.#send(this.#unsent);
	}

	#exited(status, signal) {
		const how = signal ? `by signal ${signal}` : `with status ${status}`;
		this.stoppedAtStart = !this.isReady && ['SIGTERM', 'SIGINT'].includes(signal);
		if (this.isReady) {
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
		if (this.alive && !this.isReady && this.#job === null) this.unreported = error;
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

// Returns a handler that starts the file as a child process, where it calls serveHandler(). There
// is one process for each running job, and it serves later jobs, too.
function inProcess(module) {
	const file = /^file:/.test(module) ? fileURLToPath(module) : path.resolve(module);
	accessSync(file);
	const idle = [];
	let stopped = false; // the last process was stopped at its start
	return async (payload, job, tx) => {
		if (tx !== undefined) throw new TypeError('inProcess() does not work with the option tx');
		if (payload !== job.payload) checkClasses(payload, deserialize(serialize(payload)));
		while (idle.length > 0 && !idle.at(-1).alive && !idle.at(-1).unreported) idle.pop();
		const child = idle.pop() ?? new Child(file, stopped);
		clearTimeout(child.idleTimer);
		try {
			return await child.run(payload, job);
		} finally {
			stopped = child.stoppedAtStart;
			// One that still starts is the last choice. It waits for a job however long that takes,
			// or a job with a low rate would never find a process that is ready.
			if (child.alive && !child.isReady) idle.unshift(child);
			else if (child.alive) {
				idle.push(child);
				child.idleTimer = setTimeout(() => {
					idle.splice(0, idle.indexOf(child) + 1).forEach((old) => old.kill());
				}, LONGEST_IDLE).unref();
			}
		}
	};
}

module.exports = { inProcess };
