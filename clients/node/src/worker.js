// The public Worker class: options, handler registration and shutdown.
'use strict';

const { randomBytes } = require('crypto');
const os = require('os');
// No part of a worker depends on the global timers, which the test of an application can fake.
const { setImmediate, setTimeout, clearTimeout, setInterval, clearInterval } = require('timers');
const { isConnection } = require('./database');
const { Connection } = require('./connection');
const { isChild } = require('./child');
const { alone } = require('./chunk');
const { Claims } = require('./claims');
const { inBaseContext } = require('./context');
const { Handlers } = require('./handlers');
const { Report } = require('./report');
const { Results } = require('./results');
const { Runner, LONGEST_TIMER } = require('./runner');
const { Slots, limitsOf } = require('./slots');
const { serveHealth } = require('./health');
const { Limits } = require('./limits');
const { Log } = require('./log');
const { middlewareOf } = require('./middleware');
const { Stuck } = require('./outcomes');
const { warnOfSmallPools } = require('./pools');
const { takeSignals } = require('./signals');
const { refuse, refuseUnknown } = require('./values');

const OPTIONS =
	'queues, name, health, stopAfter, stuckAfter, prefetch, poll, aroundJob, logger, untilEmpty, ' +
	'maxJobs, maxMemory, version, groups, sessionLiveness, heartbeatInterval';
// An option for runAll(): the longest wait of a claim, so that its worker stops sooner.
const LONGEST_WAIT = Symbol('longestWait');
// Another one, for the Runner. A release would use up a start of a rate, which a test counts.
const PART_FOR_START = Symbol('partForStart');
const STOP_AFTER = 25000;
const STUCK_AFTER = 10000;
const HEARTBEAT_INTERVAL = 10000;
const STOP_GRACE = 3000; // what handlers have after the abort signal
const TICK = 100;
const BLOCKED = 3000;
const PAUSE = 2000;

// A router has the functions of jobq from the extension jobq_router.
const EXTENSION = `SELECT extname FROM pg_extension
	WHERE extname = 'jobq' OR extname = 'jobq_router' AND extnamespace = to_regnamespace('jobq')`;

const newName = () => `${os.hostname()}-${process.pid}-${randomBytes(2).toString('hex')}`;

class Worker {
	#database;
	#options;
	#claiming; // the options for claims
	#definitions = new Handlers();
	#queues = []; // the Slots of the current queues; replaced, never modified
	#slotsByName = new Map(); // includes removed queues that may still have running jobs
	#log;
	#limits;
	#connections = [];
	#claims = null;
	#runner;
	#aroundJob;
	#ended = null; // while run() is under way, a promise of its end
	#working = false;
	#stopping = false;
	#givenEnd = null; // the earliest end of a grace time that stop() was given
	#aborted = false;
	#checked = false; // the server has answered that it has jobq
	#error = null; // why the worker has stopped by itself
	#exit = null; // why run() has returned or thrown
	#hurry = null;
	#leave = null;
	#ticker = null;
	#lastTick = 0;
	#pausedAt = -Infinity;

	constructor(
		database,
		{
			queues,
			name,
			version = process.env.JOBQ_APP_VERSION,
			health,
			stopAfter = STOP_AFTER,
			stuckAfter = STUCK_AFTER,
			heartbeatInterval = HEARTBEAT_INTERVAL,
			prefetch = 1000,
			poll = false,
			[LONGEST_WAIT]: longestWait = poll ? 0 : Infinity,
			[PART_FOR_START]: partForStart,
			groups = null,
			sessionLiveness = false,
			aroundJob,
			logger,
			untilEmpty,
			maxJobs,
			maxMemory,
			...unknown
		} = {},
	) {
		refuseUnknown(unknown, OPTIONS);
		if (isConnection(database)) {
			throw new TypeError(
				'a worker opens its own connections: pass a URL or the configuration of a pg ' +
					'client, not a pool or a connection',
			);
		}
		if (!Number.isInteger(prefetch) || prefetch < 0) {
			throw new RangeError(`prefetch must be 0 or more, not ${prefetch}`);
		}
		if (!Number.isFinite(heartbeatInterval) || heartbeatInterval < 1) {
			refuse(heartbeatInterval, 'heartbeatInterval', 'a number of milliseconds, 1 or more');
		}
		if (![stopAfter, stuckAfter].every((ms) => typeof ms === 'number' && ms >= 0)) {
			throw new RangeError('stopAfter and stuckAfter are numbers of milliseconds, 0 or more');
		}
		if (![null, 'big', 'small'].includes(groups)) refuse(groups, 'groups', "'big' or 'small'");
		this.#claiming = { longestWait, groups, sessionLiveness, heartbeatInterval };
		this.#database = database;
		this.#options = { name, version, health, stopAfter, stuckAfter, prefetch };
		this.#aroundJob = middlewareOf(aroundJob, 'aroundJob');
		this.setQueues(queues);
		this.#log = new Log(logger);
		this.#limits = new Limits({ untilEmpty, maxJobs, maxMemory }, this.#log);
		this.#runner = new Runner(this.#definitions, this.#log, stuckAfter, (error) =>
			this.#giveUp(error),
		);
		this.#runner.maxMemory = maxMemory;
		if (partForStart !== undefined) this.#runner.partForStart = partForStart;
	}

	// Replaces the queues and their concurrency. A queue keeps its Slots while it has running jobs,
	// so those still count if it is removed and added again.
	setQueues(queues) {
		const limits = limitsOf(queues);
		const previous = this.#queues;
		const isKept = (slots) => slots.limit === limits.get(slots.name);
		if (limits.size === previous.length && previous.every(isKept)) return;
		for (const [name, slots] of this.#slotsByName) {
			slots.limit = limits.get(name) ?? 0;
			if (slots.limit === 0 && slots.busy === 0) this.#slotsByName.delete(name);
		}
		for (const [name, limit] of limits) {
			if (this.#slotsByName.has(name)) continue;
			this.#slotsByName.set(name, new Slots(name, limit, this.#options.prefetch));
		}
		this.#queues = [...limits.keys()].map((name) => this.#slotsByName.get(name));
		this.#sizeChunks();
		if (!this.#working) return;
		this.#checkPools();
		inBaseContext(() => {
			this.#claims.setQueues(this.#queues);
			// The caller may be a handler that the runner is just starting.
			setImmediate(() => this.#runner.resized(previous));
		});
	}

	// Runs the jobs of this definition with the function. With the option tx, its writes commit
	// with the completion.
	handle(definition, options, run = options) {
		if (typeof run !== 'function') {
			throw new TypeError(`the handler of "${definition.name}" is not a function`);
		}
		const { tx, ...unknown } = run === options ? {} : options;
		refuseUnknown(unknown, 'tx');
		return this.#add(definition, { run, tx });
	}

	// Runs the jobs of this definition in chunks of up to size jobs, which are gathered for at most
	// wait milliseconds.
	handleMany(definition, { size, wait, ...unknown }, run) {
		refuseUnknown(unknown, 'size, wait');
		if (typeof run !== 'function') {
			throw new TypeError(`the handler of "${definition.name}" is not a function`);
		}
		if (!(Number.isInteger(size) && size > 0 && wait >= 0 && wait <= LONGEST_TIMER)) {
			throw new RangeError('a chunk needs a size of 1 or more, and a wait in milliseconds');
		}
		this.#add(definition, { run: alone(run), many: { run, size, wait } });
		this.#sizeChunks();
		return this;
	}

	#slotsOf(queue) {
		return this.#queues.find((slots) => slots.matches(queue));
	}

	#sizeChunks() {
		for (const { queue, handler } of this.#definitions.all) {
			const slots = handler.many && this.#slotsOf(queue);
			if (slots) slots.chunkSize = Math.max(slots.chunkSize, handler.many.size);
		}
	}

	#checkPools() {
		const uses = this.#definitions.all
			.filter(({ queue }) => this.#slotsOf(queue))
			.map(({ handler, queue }) => [handler.tx, this.#slotsOf(queue)]);
		warnOfSmallPools(uses, this.#log);
	}

	#add(definition, handler) {
		const { name, queue, parse, backoff } = definition;
		if (this.#queues.length > 0 && !this.#slotsOf(queue)) {
			this.#log.write(
				'warn',
				`"${definition.name}" has a handler, but its queue "${definition.queue}" is not ` +
					'among the queues of this worker',
			);
		}
		const other = this.#definitions.get(name, queue);
		if (other && other.handler.run !== handler.run) {
			throw new TypeError(
				`the jobs named "${name}" would have different handlers in the queue ` +
					`"${queue}": rename one of them`,
			);
		}
		const aroundJob = [...this.#aroundJob, ...definition.aroundJob];
		this.#definitions.add({ name, queue, parse, backoff, handler, aroundJob });
		definition.handler = handler; // for tests; another worker can have another one
		return this;
	}

	// Works until stop() or a limit. Throws Stuck if the worker has stopped by itself.
	async run() {
		if (this.#ended !== null) throw new Error('this worker runs already');
		if (isChild()) {
			// Its jobs would start further processes, without end.
			throw new Error(
				'a process of inSubprocess() cannot run a worker: write ' +
					'if (!serveHandler(handler)) worker.runUntilSignal()',
			);
		}
		this.#exit = null;
		const running = inBaseContext(() => this.#runAndReport());
		this.#ended = running.catch(() => {});
		try {
			await running;
		} finally {
			this.#ended = null;
		}
	}

	// The same, but SIGTERM and SIGINT call stop(), and a second SIGINT calls stop(0).
	async runUntilSignal() {
		const giveSignalsBack = takeSignals(this);
		try {
			await this.run();
		} finally {
			giveSignalsBack();
		}
	}

	// Runs the worker, and then records why it has stopped, for health() and in the log.
	async #runAndReport() {
		const report = (level, reason) => {
			this.#exit = `the worker has stopped: ${reason}`;
			this.#log.write(level, this.#exit, { worker: this.#options.name });
		};
		try {
			await this.#run();
			if (this.#error !== null) throw this.#error;
		} catch (error) {
			report('error', error.message);
			throw error;
		}
		report('info', this.#limits.reached ?? 'a shutdown was requested');
	}

	async #run() {
		if (this.#stopping) return;
		this.#options.name ??= newName();
		this.#checkPools();
		const endHealth = await serveHealth(this.#options.health, () => this.health());
		try {
			if (!this.#stopping) await this.#work();
		} finally {
			endHealth();
		}
	}

	async #work() {
		const runner = this.#runner;
		const connections = [
			new Connection(this.#database, 'claims', this.#log),
			new Connection(this.#database, 'results', this.#log),
		];
		const results = new Results(connections[1], this.#log, runner);
		const { name, version } = this.#options;
		const report = new Report(connections[0], name, this.#queues, version);
		const { longestWait, groups, sessionLiveness, heartbeatInterval } = this.#claiming;
		connections[0].sessionLiveness = sessionLiveness;
		const claims = new Claims(connections[0], {
			name,
			report,
			queues: this.#queues,
			longestWait,
			groups,
			heartbeatInterval,
			mayClaim: () => !results.isBehind,
			log: this.#log,
			received: (runs, size, now) => runner.receive(runs, size, now),
			lost: (run) => runner.lose(run),
			limits: this.#limits,
			handles: (job) => runner.definitionOf(job) !== undefined,
			finish: (error) => {
				this.#error ??= error;
				this.stop();
			},
		});
		this.#connections = connections;
		this.#claims = claims;
		runner.connect(claims, results);
		const left = new Promise((resolve) => {
			this.#leave = resolve;
		});
		this.#lastTick = performance.now();
		this.#ticker = setInterval(() => this.#tick(), TICK);
		this.#working = true;
		try {
			await Promise.race([left, this.#checkServer().then(() => claims.run())]);
		} finally {
			this.#working = false;
			clearInterval(this.#ticker);
			clearTimeout(this.#hurry);
			claims.close();
			results.close();
			await report.sendLast();
			await Promise.all(connections.map((connection) => connection.close()));
		}
	}

	async #checkServer() {
		while (this.#claims.claiming) {
			let rows;
			try {
				rows = await this.#connections[0].query(EXTENSION, [], 10000);
			} catch (error) {
				if (error.disconnected) continue;
				throw error;
			}
			if (rows.length === 0) {
				throw new Error('this database has no jobq: run CREATE EXTENSION jobq in it');
			}
			this.#claims.atRouter = rows[0][0] === 'jobq_router';
			const { sessionLiveness, pooled } = this.#connections[0];
			if (sessionLiveness && (pooled || this.#claims.atRouter)) {
				throw new Error(
					`session liveness does not work behind a ${pooled ? 'pooler' : 'router'}, ` +
						'whose sessions do not end with the worker: connect directly, or turn ' +
						'it off',
				);
			}
			this.#checked = true;
			return;
		}
	}

	// Claims no more jobs. Those that run have grace milliseconds before they are asked to stop, or
	// else stopAfter. Returns a promise that resolves when the worker has ended.
	stop(grace) {
		if (grace === undefined) {
			if (!this.#stopping) this.#stopWithin(this.#options.stopAfter);
		} else if (typeof grace !== 'number' || !(grace >= 0)) {
			refuse(grace, 'the grace time of stop()', 'a number of milliseconds, 0 or more');
		} else if (this.#givenEnd === null || performance.now() + grace < this.#givenEnd) {
			this.#givenEnd = performance.now() + grace;
			this.#stopWithin(grace);
		}
		return this.#ended ?? Promise.resolve();
	}

	#stopWithin(grace) {
		this.#stopping = true;
		if (this.#aborted || !this.#working) return;
		inBaseContext(() => {
			this.#runner.stopping = true;
			this.#claims.claiming = false;
			this.#runner.releaseWaiting(this.#queues);
			this.#claims.changed();
			clearTimeout(this.#hurry);
			if (grace === 0) this.#abort();
			else if (grace <= LONGEST_TIMER) this.#hurry = setTimeout(() => this.#abort(), grace);
		});
	}

	#abort() {
		this.#aborted = true;
		this.#runner.abort('stop');
		this.#hurry = setTimeout(() => {
			this.#hurry = setTimeout(this.#leave, STOP_GRACE);
			this.#runner.releaseRunning().then(this.#leave);
		}, STOP_GRACE);
	}

	#tick() {
		const now = performance.now();
		const late = now - this.#lastTick - TICK;
		this.#lastTick = now;
		if (late > BLOCKED) {
			const names = [...this.#runner.running].slice(0, 5).map((run) => String(run));
			this.#log.write(
				'error',
				`the event loop stood still for ${Math.round(late)} ms, so no lease could be ` +
					`renewed; these jobs run: ${names.join(', ')}`,
			);
		}
		// After a pause of the process, the server first gets time to tell which leases are lost.
		if (late > 5 * TICK) this.#pausedAt = now;
		if (now - this.#pausedAt > PAUSE) this.#runner.expire(now);
		this.#runner.releaseOverdue(this.#queues, now);
		this.#watchSlots(now);
		this.#claims.cutObsoleteWait();
		if (!this.#runner.stopping) return;
		this.#claims.changed();
		if (this.#claims.claimed.size === 0 && !this.#connections[0].connected) this.#leave();
	}

	// Stops with an error that run() throws, unless a stop is under way.
	#giveUp(error) {
		if (this.#stopping) return;
		this.#error = error;
		const fields = { worker: this.#options.name };
		this.#log.write('error', `the worker stops: ${error.message}`, fields);
		this.stop();
	}

	// Ends the worker if a queue has no slot left that works. No stop waits for stuck handlers.
	#watchSlots(now) {
		const { running, stuck } = this.#runner;
		const before = now - this.#options.stuckAfter;
		// During an outage, handlers may just be waiting for the database.
		const isOutage = this.#connections.some(({ failedAt }) => failedAt > before);
		const queue = isOutage ? undefined : this.#runner.findStuck(before);
		if (queue !== undefined) this.#giveUp(new Stuck(queue.name));
		if (this.#stopping && stuck.size > 0 && stuck.size === running.size) this.stop(0);
	}

	health() {
		const { running, stuck, lost, unknown } = this.#runner;
		const stopped = this.#exit ?? this.#error?.message;
		const causes = [stopped, ...this.#connections.map((one) => one.problem)];
		const fatal = causes.filter(Boolean);
		if (fatal.length === 0 && !this.#checked) fatal.push('the worker has not connected yet');
		const refused = this.#queues.map((slots) => slots.problem).filter(Boolean);
		const allRefused = refused.length > 0 && refused.length === this.#queues.length;
		const lastClaim = this.#claims?.lastClaim ?? null;
		return {
			healthy: fatal.length === 0 && !allRefused,
			problems: [...fatal, ...refused, ...[...stuck].map((run) => `${run} is stuck`)],
			worker: this.#options.name ?? null,
			connected: this.#connections.length > 0 && this.#connections[0].connected,
			stopping: this.#stopping,
			running: running.size,
			lastClaimSeconds: lastClaim && Math.round(performance.now() - lastClaim) / 1000,
			lost,
			unknown: [...unknown].sort(),
		};
	}
}

module.exports = { Worker, LONGEST_WAIT, PART_FOR_START };
