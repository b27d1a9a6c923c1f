// What a program sees of a worker: its options, its handlers, and how it stops.
'use strict';

const os = require('os');
// No part of a worker depends on the global timers, which the test of an application can fake.
const { setTimeout, clearTimeout, setInterval, clearInterval } = require('timers');
const { isConnection } = require('./database');
const { Connection } = require('./connection');
const { alone } = require('./chunk');
const { Claims } = require('./claims');
const { Handlers } = require('./handlers');
const { Report } = require('./report');
const { Results } = require('./results');
const { Runner, LONGEST_TIMER } = require('./runner');
const { Slots } = require('./slots');
const { serveHealth } = require('./health');
const { Limits } = require('./limits');
const { Log } = require('./log');
const { Stuck } = require('./outcomes');
const { takeSignals } = require('./signals');
const { refuse, refuseUnknown } = require('./values');

const OPTIONS =
	'queues, name, health, stopAfter, stuckAfter, prefetch, poll, signals, logger, untilEmpty, ' +
	'maxJobs, maxMemory, version, groups, sessionLiveness';
// An option for runAll(): the longest wait of a claim, so that its worker stops sooner.
const LONGEST_WAIT = Symbol('longestWait');
const STOP_AFTER = 25000;
const STUCK_AFTER = 10000;
const STOP_GRACE = 3000; // what handlers have after the abort signal
const TICK = 100;
const BLOCKED = 3000;
const PAUSE = 2000;
const MAX_UNSENT = 10000;

// A router has the functions of jobq from the extension jobq_router.
const EXTENSION = `SELECT extname FROM pg_extension
	WHERE extname = 'jobq' OR extname = 'jobq_router' AND extnamespace = to_regnamespace('jobq')`;

class Worker {
	#database;
	#options;
	#claiming; // the options for claims
	#definitions = new Handlers();
	#queues;
	#log;
	#limits;
	#connections = [];
	#claims = null;
	#runner;
	#stops = 0;
	#checked = false; // the server has answered that it has jobq
	#error = null; // why the worker has stopped by itself
	#hurry = null;
	#leave = null;
	#ticker = null;
	#lastTick = 0;
	#pausedAt = -Infinity;

	constructor(
		database,
		{
			queues,
			name = `${os.hostname()}:${process.pid}`,
			version = process.env.JOBQ_APP_VERSION,
			health,
			stopAfter = STOP_AFTER,
			stuckAfter = STUCK_AFTER,
			prefetch = 1000,
			poll = false,
			[LONGEST_WAIT]: longestWait = poll ? 0 : Infinity,
			groups = null,
			sessionLiveness = false,
			signals = true,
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
		if (!queues || Object.keys(queues).length === 0) {
			throw new TypeError(
				'a worker needs queues, with the number of jobs at a time: ' +
					'new Worker(url, { queues: { mail: 10 } })',
			);
		}
		if (![stopAfter, stuckAfter].every((ms) => typeof ms === 'number' && ms >= 0)) {
			throw new RangeError('stopAfter and stuckAfter are numbers of milliseconds, 0 or more');
		}
		if (![null, 'big', 'small'].includes(groups)) refuse(groups, 'groups', "'big' or 'small'");
		this.#claiming = { longestWait, groups, sessionLiveness };
		this.#database = database;
		this.#options = { name, version, health, stopAfter, stuckAfter, signals };
		this.#queues = Object.entries(queues).map((entry) => new Slots(...entry, prefetch));
		for (const slots of this.#queues) {
			const other = this.#queues.find((one) => one !== slots && slots.matches(one.name));
			if (other) {
				throw new TypeError(`the queues "${slots.name}" and "${other.name}" overlap`);
			}
		}
		this.#log = new Log(logger);
		this.#limits = new Limits({ untilEmpty, maxJobs, maxMemory }, this.#log);
		this.#runner = new Runner(this.#definitions, this.#log, stuckAfter);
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
		for (const slots of this.#queues) {
			if (slots.name !== definition.queue && !slots.matches(definition.queue)) continue;
			slots.chunkSize = Math.max(slots.chunkSize, size);
		}
		return this;
	}

	#add(definition, handler) {
		const { name, queue, parse } = definition;
		if (!this.#queues.some((slots) => slots.name === queue || slots.matches(queue))) {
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
		this.#definitions.add({ name, queue, parse, handler });
		definition.handler = handler; // for tests; another worker can have another one
		return this;
	}

	// Works until SIGTERM, SIGINT or stop(). Throws Stuck if the worker has stopped by itself.
	async run() {
		const giveSignalsBack = this.#options.signals ? takeSignals(() => this.stop()) : null;
		let endHealth;
		try {
			endHealth = await serveHealth(this.#options.health, () => this.health());
			await this.#work();
		} finally {
			giveSignalsBack?.();
			endHealth?.();
		}
		if (this.#error !== null) throw this.#error;
	}

	async #work() {
		const runner = this.#runner;
		const connections = [
			new Connection(this.#database, 'claims', this.#log),
			new Connection(this.#database, 'results', this.#log),
		];
		const results = new Results(connections[1], this.#log, (run) => runner.settled(run));
		const { name, version } = this.#options;
		const report = new Report(connections[0], name, this.#queues, version);
		const { longestWait, groups, sessionLiveness } = this.#claiming;
		connections[0].sessionLiveness = sessionLiveness;
		const claims = new Claims(connections[0], {
			name,
			report,
			queues: this.#queues,
			longestWait,
			groups,
			mayClaim: () => results.unsent < MAX_UNSENT,
			log: this.#log,
			received: (runs, size, now) => runner.receive(runs, size, now),
			lost: (run) => runner.lose(run),
			limits: this.#limits,
			handles: (job) => runner.definitionOf(job) !== undefined,
			finish: (error) => {
				this.#error ??= error;
				if (this.#stops === 0) this.stop();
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
		if (this.#stops > 0) this.#endClaims();
		try {
			await Promise.race([left, this.#checkServer().then(() => claims.run())]);
		} finally {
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
						'whose sessions do not end with the worker: connect directly, or turn it off',
				);
			}
			this.#checked = true;
			return;
		}
	}

	// Claims no more jobs. Those that run have stopAfter milliseconds before they are asked to
	// stop. A second call asks now.
	stop() {
		this.#stops++;
		if (this.#claims === null || this.#stops > 2) return;
		if (this.#stops === 1) this.#endClaims();
		else this.#abort();
	}

	#endClaims() {
		this.#runner.stopping = true;
		this.#claims.claiming = false;
		this.#runner.releaseWaiting(this.#queues);
		this.#claims.changed();
		const { stopAfter } = this.#options;
		if (stopAfter <= LONGEST_TIMER) this.#hurry = setTimeout(() => this.#abort(), stopAfter);
	}

	#abort() {
		clearTimeout(this.#hurry);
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
		if (now - this.#pausedAt > PAUSE) this.#claims.expire(now);
		this.#runner.releaseOverdue(this.#queues, now);
		this.#watchSlots(now);
		if (!this.#runner.stopping) return;
		this.#claims.changed();
		if (this.#claims.claimed.size === 0 && !this.#connections[0].connected) this.#leave();
	}

	// Ends the worker if a queue has no slot left that works. No stop waits for stuck handlers.
	#watchSlots(now) {
		const { running, stuck } = this.#runner;
		const queue = this.#runner.findStuck(now - this.#options.stuckAfter);
		if (queue !== undefined && this.#stops === 0) {
			this.#error = new Stuck(queue.name);
			const fields = { worker: this.#options.name };
			this.#log.write('error', `the worker stops: ${this.#error.message}`, fields);
			this.stop();
		}
		if (this.#stops === 1 && stuck.size > 0 && stuck.size === running.size) this.stop();
	}

	health() {
		const { running, stuck, lost, unknown } = this.#runner;
		const causes = [this.#error?.message, ...this.#connections.map((one) => one.problem)];
		const fatal = causes.filter(Boolean);
		if (fatal.length === 0 && !this.#checked) fatal.push('the worker has not connected yet');
		const refused = this.#queues.map((slots) => slots.problem).filter(Boolean);
		const lastClaim = this.#claims?.lastClaim ?? null;
		return {
			healthy: fatal.length === 0 && refused.length < this.#queues.length,
			problems: [...fatal, ...refused, ...[...stuck].map((run) => `${run} is stuck`)],
			connected: this.#connections.length > 0 && this.#connections[0].connected,
			stopping: this.#stops > 0,
			running: running.size,
			lastClaim: lastClaim === null ? null : Math.round(performance.now() - lastClaim),
			lost,
			unknown: [...unknown].sort(),
		};
	}
}

module.exports = { Worker, LONGEST_WAIT };
