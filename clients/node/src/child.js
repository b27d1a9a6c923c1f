// The child process side of processes.js: runs the jobs that the worker sends.
'use strict';

const json = require('./json');
const { randomUUID } = require('crypto');
const { HAS_STEP, AWAIT, runMany } = require('./children');
const { apart } = require('./context');
const { pack, unpack } = require('./error-copy');
const { finished } = require('./finished');
const { Lifeline } = require('./lifeline');
const { lineText, checkCost } = require('./notes');
const { runStep, onceByName } = require('./step-names');
const { stepText } = require('./step-result');
const { suspend } = require('./waits');

// The first argument of such a process.
const AS_CHILD = 'jobq-handler';

const isChild = () => process.argv[2] === AS_CHILD && process.send !== undefined;

// The value as the worker would store it. If it has no JSON form, the worker says so.
function plain(value) {
	try {
		return json.parse(json.stringify(value));
	} catch {
		return value;
	}
}

// A step's result as JSON text, or the error that prevents serializing it.
function packStep(result) {
	try {
		return { text: stepText(result) };
	} catch (error) {
		return { error: pack(error) };
	}
}

// call(name, ...args) has the worker do something with the job.
function jobOf(fields, signal, call) {
	const job = {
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
		suspend: (name, options) =>
			suspend(job, name, options, (...wait) => call('suspend', ...wait)),
		step: (name, run) =>
			onceByName(job, name, async (full) => {
				if (await call('hasStep', full)) return call('step', full);
				return call('step', full, packStep(await runStep(job, full, run)));
			}),
		run: async (step, child, payload, options) =>
			(await runMany(job, step, child, [payload], options))[0],
		runMany: (...args) => runMany(job, ...args),
		[HAS_STEP]: (name) => call('hasStep', name),
		[AWAIT]: (...args) => call('await', ...args),
	};
	return job;
}

// Other code can use the channel, too, as node --watch does. So each message in either direction
// has the member jobq, with the id of the Server.
class Server {
	#id = randomUUID();
	#handler;
	#calls = new Map(); // that wait for their answer, by number
	#lastNumber = 0;
	#controller = null; // of the job that runs
	#lifeline = new Lifeline();

	constructor(handler) {
		this.#handler = handler;
	}

	start() {
		process.on('message', (message) => this.#hear(message));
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
	#send(message) {
		process.send({ jobq: this.#id, ...message }, (error) => error && this.#leave());
	}

	#hear(message) {
		if (message?.jobq !== this.#id) return;
		if (message.run) apart(() => this.#perform(message));
		else if (message.abort) apart(() => this.#controller.abort(message.abort));
		else {
			const { resolve, reject } = this.#calls.get(message.number);
			this.#calls.delete(message.number);
			if ('error' in message) reject(unpack(message.error));
			else resolve(message.value);
		}
	}

	#call(job, call, args) {
		return new Promise((resolve, reject) => {
			this.#send({ job, call, args, number: ++this.#lastNumber });
			this.#calls.set(this.#lastNumber, { resolve, reject });
		});
	}

	async #perform({ run: fields, payload, maxMemory }) {
		this.#controller = new AbortController();
		const call = (name, ...args) => this.#call(fields.id, name, args);
		const job = jobOf(fields, this.#controller.signal, call);
		const handler = this.#handler;
		const finish = (outcome) => {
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

// In a process that inSubprocess() has started, runs the jobs with the handler, and returns true.
// In any other process it does nothing, and returns false.
function serveHandler(handler) {
	if (typeof handler !== 'function') throw new TypeError('serveHandler needs a function');
	if (!isChild()) return false;
	// A service manager may send these to all processes. The worker decides when a handler ends.
	process.on('SIGTERM', () => {}).on('SIGINT', () => {});
	new Server(handler).start();
	return true;
}

module.exports = { AS_CHILD, isChild, serveHandler };
