// The public Worker class: options, handler registration and shutdown.

import { randomBytes } from 'crypto';
import * as os from 'os';
// No part of a worker depends on the global timers, which the test of an application can fake.
import { setImmediate, setTimeout, clearTimeout, setInterval, clearInterval } from 'timers';
import { isChild } from './child';
import { alone } from './chunk';
import { Claims } from './claims';
import { Connection } from './connection';
import { inBaseContext } from './context';
import type { Database } from './database';
import type { Definition } from './definition';
import type { QueryError } from './faults';
import {
	checkDefinition,
	checkTransactionSource,
	Handlers,
	type BulkFunction,
	type Handler,
	type HandlerFunction,
	type InternalDefinition,
	type TransactionSource,
} from './handlers';
import { serveHealth, type Health } from './health';
import type { Job } from './job';
import { Limits } from './limits';
import { Log, type LogLevel } from './log';
import { middlewareOf } from './middleware';
import { checkOptions } from './option-names';
import { Stuck, type Outcome } from './outcomes';
import { warnOfSmallPools, type PoolUse } from './pools';
import { Report } from './report';
import { Results } from './results';
import { Runner, LONGEST_TIMER } from './runner';
import { takeSignals } from './signals';
import { Slots, describeQueues, limitsOf } from './slots';
import type { Awaitable, Unchecked } from './types';
import { checkFunction, refuse } from './values';
import { checkWorkerArguments, type Begin, type Pool, type WorkerOptions } from './worker-options';

// An option for runAll(): the longest wait of a claim, so that its worker stops sooner.
export const LONGEST_WAIT = Symbol('longestWait');
// Another one, for the Runner. A release would use up a start of a rate, which a test counts.
export const PART_FOR_START = Symbol('partForStart');

export interface InternalOptions extends WorkerOptions {
	[LONGEST_WAIT]?: number;
	[PART_FOR_START]?: number;
}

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

/** Like NoInfer<T>, which needs TypeScript 5.4. A handler must not widen the declared result. */
type Declared<T> = [T][T extends unknown ? 0 : never];

/** A result or error for each job of a chunk. Optional unless the definition requires a result. */
type ChunkResults<Result> =
	(Result | Error)[] | Outcome | (undefined extends Result ? void : never);

/**
 * Claims jobs from queues and runs their handlers.
 *
 * A worker uses two database connections, however many queues and jobs it has, and works through
 * PgBouncer in transaction mode. It renews leases automatically. If it crashes, its jobs run again
 * when their leases expire, after 30 seconds by default.
 *
 * A handler that blocks the event loop also blocks lease renewal, so run CPU-heavy work with
 * {@link inSubprocess}.
 */
export class Worker {
	#database;
	#options;
	#claiming; // the options for claims
	#definitions = new Handlers();
	#queues: Slots[] = []; // the Slots of the current queues; replaced, never modified
	#slotsByName = new Map<string, Slots>(); // includes removed queues with running jobs
	#log;
	#limits;
	#connections: Connection[] = [];
	#claims!: Claims; // set before #working is
	#runner;
	#aroundJob;
	#ended: Promise<void> | null = null; // while run() is under way, a promise of its end
	#working = false;
	#stopping = false;
	#givenEnd: number | null = null; // the earliest end of a grace time that stop() was given
	#aborted = false;
	#checked = false; // the server has answered that it has jobq
	#error: Error | null = null; // why the worker has stopped by itself
	#exit: string | null = null; // why run() has returned or thrown
	#hurry?: NodeJS.Timeout;
	#leave = () => {};
	#ticker?: NodeJS.Timeout;
	#lastTick = 0;
	#pausedAt = -Infinity;

	/**
	 * Creates a worker. It does not connect until you call `run()`.
	 *
	 * @param database - Where to connect. The role needs the `consume` privilege on the queues.
	 * @param options - The queues to process, and other settings.
	 */
	constructor(database: Database, options: WorkerOptions) {
		checkWorkerArguments(database, options);
		const {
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
		} = options as InternalOptions;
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

	/**
	 * Replaces the worker's queues and their concurrency, even while it is running.
	 *
	 * Running jobs finish, and count against the new concurrency. With no queues, the worker idles.
	 *
	 * @param queues - The complete new set of queue names or patterns, with their concurrency.
	 * @throws If a concurrency is below 1 or patterns overlap. Nothing changes in that case.
	 */
	setQueues(queues: Record<string, number>): void {
		const limits = limitsOf(queues);
		const previous = this.#queues;
		const isKept = (slots: Slots) => slots.limit === limits.get(slots.name);
		if (limits.size === previous.length && previous.every(isKept)) return;
		// A removed queue keeps its Slots while jobs run, so they still count if it is added again.
		for (const [name, slots] of this.#slotsByName) {
			slots.limit = limits.get(name) ?? 0;
			if (slots.limit === 0 && slots.busy === 0) this.#slotsByName.delete(name);
		}
		for (const [name, limit] of limits) {
			if (this.#slotsByName.has(name)) continue;
			this.#slotsByName.set(name, new Slots(name, limit, this.#options.prefetch));
		}
		this.#queues = [...limits.keys()].map((name) => this.#slotsByName.get(name)!);
		this.#sizeChunks();
		if (!this.#working) return;
		this.#checkPools();
		inBaseContext(() => {
			this.#claims.setQueues(this.#queues);
			// The caller may be a handler that the runner is just starting.
			setImmediate(() => this.#runner.resized(previous));
		});
	}

	/**
	 * Registers the handler for a job definition.
	 *
	 * The handler's return value is stored as the job's result. If the handler throws, the attempt
	 * fails, and the job is retried with backoff until it runs out of attempts. To choose another
	 * outcome, throw or return {@link Snooze}, {@link RetryIn} or {@link Discard}. A job can run
	 * more than once, for example after a crash, so make the handler idempotent.
	 *
	 * @param job - The job definition.
	 * @param handler - Receives the payload and the running job.
	 * @returns This worker, for chaining.
	 */
	handle<Payload, Result = unknown>(
		job: Definition<Payload, Result>,
		handler: (payload: Payload, job: Job) => Awaitable<Declared<Result> | Outcome>,
	): this;
	/**
	 * Registers a transactional handler, whose writes commit together with the job's completion.
	 *
	 * Return to commit, and throw to roll back. Never commit or roll back yourself: the job is then
	 * marked dead, because a retry could repeat its writes. After a conflict (SQLSTATE 40001, 40P01
	 * or 55P03), the handler immediately runs again, up to three times. The transaction's role
	 * needs the `consume` privilege.
	 *
	 * A broken connection fails the attempt. Some drivers need extra care:
	 *
	 * - postgres.js: the worker aborts `job.signal` with `'lost'` and disables `tx`. It cannot
	 *   disable a savepoint's `sql`, whose later statements may run outside the transaction.
	 * - Prisma 6 never returns a broken connection to its pool, and hangs once none are left. Give
	 *   these jobs a `timeout`, and restart the worker or use Prisma 7.10.
	 * - Drizzle or Kysely on pg: the process crashes unless you add
	 *   `pool.on('connect', (client) => client.on('error', () => {}))`.
	 *
	 * @param job - The job definition.
	 * @param options.tx - Runs a callback in a transaction.
	 * @param handler - Receives the payload, the job and the transaction.
	 * @returns This worker, for chaining.
	 */
	handle<Payload, Tx = Unchecked, Result = unknown>(
		job: Definition<Payload, Result>,
		options: { tx: Begin },
		handler: (payload: Payload, job: Job, tx: Tx) => Awaitable<Declared<Result> | Outcome>,
	): this;
	/**
	 * Registers a transactional handler on a pg pool. The rules of the previous overload apply.
	 *
	 * @param job - The job definition.
	 * @param options.tx - The pool. Each running job holds a connection, so the worker warns at
	 *   startup if the pool is smaller than the concurrency of the queues that use it.
	 * @param handler - Receives the payload, the job and a client with an open transaction.
	 * @returns This worker, for chaining.
	 */
	handle<Payload, Tx, Result = unknown>(
		job: Definition<Payload, Result>,
		options: { tx: Pool<Tx> },
		handler: (payload: Payload, job: Job, tx: Tx) => Awaitable<Declared<Result> | Outcome>,
	): this;
	handle(definition: Definition, ...args: unknown[]): this {
		checkDefinition(definition, 'the first argument of handle()');
		const run = args.pop();
		checkFunction(
			run,
			`the handler for job "${definition.name}" (the last argument of handle())`,
		);
		const [options = {}] = args as { tx?: TransactionSource }[];
		checkOptions(options, ['tx']);
		const { tx } = options;
		if (tx != null) checkTransactionSource(tx);
		return this.#add(definition, { run: run as HandlerFunction, tx });
	}

	/**
	 * Registers a bulk handler, which processes a chunk of jobs in one call.
	 *
	 * Return nothing to complete all jobs, or an array with one result or error per job. If the
	 * handler throws, all jobs fail.
	 *
	 * - A chunk occupies one worker slot, but queue limits count every job.
	 * - A job that has failed before runs alone on its third attempt and on its final attempt. One
	 *   bad payload therefore cannot kill the other jobs, unless they have only one attempt.
	 * - Jobs in a FIFO group arrive in order. Those after a failed job return to the group.
	 * - A job's timeout includes the time spent filling the chunk. Each job has its own `signal`.
	 * - Middleware runs around each job, but its async context does not reach the handler.
	 * - `tx`, `suspend()` and `inSubprocess()` are not supported.
	 *
	 * @param job - The job definition.
	 * @param options.size - The maximum number of jobs per chunk.
	 * @param options.wait - How long to wait for a chunk to fill, in milliseconds.
	 * @param handler - Receives the payloads and their jobs.
	 * @returns This worker, for chaining.
	 */
	handleMany<Payload, Result = unknown>(
		job: Definition<Payload, Result>,
		options: { size: number; wait: number },
		handler: (payloads: Payload[], jobs: Job[]) => Awaitable<ChunkResults<Declared<Result>>>,
	): this;
	handleMany(
		definition: Definition,
		options: { size: number; wait: number },
		run: BulkFunction,
	): this {
		checkDefinition(definition, 'the first argument of handleMany()');
		checkOptions(options, ['size', 'wait']);
		checkFunction(run, `the handler for job "${definition.name}"`);
		const { size, wait } = options;
		if (!(Number.isInteger(size) && size > 0 && wait >= 0 && wait <= LONGEST_TIMER)) {
			throw new RangeError(
				'the chunk size must be a positive integer, and wait must be a non-negative ' +
					'number of milliseconds',
			);
		}
		this.#add(definition, { run: alone(run), many: { run, size, wait } });
		this.#sizeChunks();
		return this;
	}

	#slotsOf(queue: string): Slots | undefined {
		return this.#queues.find((slots) => slots.matches(queue));
	}

	#sizeChunks() {
		for (const { queue, handler } of this.#definitions.all) {
			if (!handler.many) continue;
			const slots = this.#slotsOf(queue);
			if (slots) slots.chunkSize = Math.max(slots.chunkSize, handler.many.size);
		}
	}

	#checkPools() {
		const uses = this.#definitions.all.flatMap(({ handler, queue }): PoolUse<Slots>[] => {
			const slots = this.#slotsOf(queue);
			return slots ? [[handler.tx, slots]] : [];
		});
		warnOfSmallPools(uses, this.#log);
	}

	#add(definition: InternalDefinition, handler: Handler): this {
		const { name, queue, parse, backoff } = definition;
		if (this.#queues.length > 0 && !this.#slotsOf(queue)) {
			this.#log.write(
				'warn',
				`job "${definition.name}" has a handler, but this worker does not process its ` +
					`queue: add "${definition.queue}" to the worker's queues`,
			);
		}
		const other = this.#definitions.get(name, queue);
		if (other && other.handler.run !== handler.run) {
			throw new TypeError(
				`the worker already has a handler for jobs named "${name}" in queue "${queue}": ` +
					'rename one of the jobs',
			);
		}
		const aroundJob = [...this.#aroundJob, ...definition.aroundJob];
		this.#definitions.add({ name, queue, parse, backoff, handler, aroundJob });
		definition.handler = handler; // for tests; another worker can have another one
		return this;
	}

	/**
	 * Processes jobs until you call `stop()` or the worker reaches a limit such as `maxJobs`.
	 *
	 * It resolves after the graceful shutdown, so close your pools only then. It reconnects after
	 * database outages, and installs no signal handlers.
	 *
	 * @throws `Stuck` if stuck handlers fill all of a queue's slots.
	 */
	async run() {
		if (this.#ended !== null)
			throw new Error(
				'the worker is already running: call run() only once, or create a new worker',
			);
		if (isChild()) {
			// Its jobs would start further processes, without end.
			throw new Error(
				'cannot start a worker inside a handler process: guard the call with if ' +
					'(!serveHandler(handler)) worker.runUntilSignal()',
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

	/**
	 * Runs the worker, and shuts it down gracefully on SIGTERM or SIGINT (Ctrl+C).
	 *
	 * A second SIGINT aborts running jobs immediately. It does not exit the process, so close your
	 * pools and servers afterward. Otherwise it behaves like `run()`.
	 */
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
		const report = (level: LogLevel, reason: string) => {
			this.#exit = `the worker has stopped: ${reason}`;
			this.#log.write(level, this.#exit, { worker: this.#options.name });
		};
		try {
			await this.#run();
			if (this.#error !== null) throw this.#error;
		} catch (error) {
			report('error', (error as Error).message);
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
			if (!this.#stopping) await this.#work(this.#options.name);
		} finally {
			endHealth();
		}
	}

	async #work(name: string): Promise<void> {
		const runner = this.#runner;
		const connections = [
			new Connection(this.#database, 'claims', this.#log),
			new Connection(this.#database, 'results', this.#log),
		];
		for (const connection of connections) connection.applicationName = `jobq ${name}`;
		const results = new Results(connections[1], this.#log, runner);
		const { version } = this.#options;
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
				void this.stop();
			},
		});
		this.#connections = connections;
		this.#claims = claims;
		runner.connect(claims, results);
		const left = new Promise<void>((resolve) => {
			this.#leave = resolve;
		});
		this.#lastTick = performance.now();
		this.#ticker = setInterval(() => this.#tick(), TICK);
		this.#working = true;
		this.#log.write(
			'info',
			`worker "${name}" started on queues: ${describeQueues(this.#queues)}`,
			{ worker: name, queues: this.#queues.map((slots) => slots.name) },
		);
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
				if ((error as QueryError).disconnected) continue;
				throw error;
			}
			if (rows.length === 0) {
				throw new Error(
					'the jobq extension is not installed in this database: run CREATE EXTENSION ' +
						'jobq, or check the database URL',
				);
			}
			this.#claims.atRouter = rows[0][0] === 'jobq_router';
			const { sessionLiveness, pooled } = this.#connections[0];
			if (sessionLiveness && (pooled || this.#claims.atRouter)) {
				throw new Error(
					`session liveness does not work behind a ${pooled ? 'pooler' : 'router'}, ` +
						'because the server cannot tell when the worker disconnects: connect ' +
						'directly, or turn off sessionLiveness',
				);
			}
			this.#checked = true;
			return;
		}
	}

	/**
	 * Starts a graceful shutdown.
	 *
	 * The worker stops claiming jobs and gives running handlers a grace period. It then aborts
	 * them, and their jobs return to the queue without using an attempt. Aborted handlers get 3
	 * more seconds to return.
	 *
	 * If you pass `grace` in several calls, the earliest deadline wins. A repeated call without it
	 * has no effect.
	 *
	 * @param grace - The grace period in milliseconds from now. Defaults to `stopAfter`. Pass 0 to
	 *   abort immediately.
	 * @returns A promise that resolves when the worker has exited. Never await it inside a handler.
	 */
	stop(grace?: number): Promise<void> {
		if (grace === undefined) {
			if (!this.#stopping) this.#stopWithin(this.#options.stopAfter);
		} else if (typeof grace !== 'number' || !(grace >= 0)) {
			refuse(
				grace,
				'the grace period passed to stop()',
				'a non-negative number of milliseconds',
			);
		} else if (this.#givenEnd === null || performance.now() + grace < this.#givenEnd) {
			this.#givenEnd = performance.now() + grace;
			this.#stopWithin(grace);
		}
		return this.#ended ?? Promise.resolve();
	}

	#stopWithin(grace: number): void {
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
			void this.#runner.releaseRunning().then(this.#leave);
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
				`the event loop was blocked for ${Math.round(late)} ms, so leases could not be ` +
					'renewed. Move CPU-bound or synchronous handlers to inSubprocess(). Running ' +
					`jobs: ${names.join(', ')}`,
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
	#giveUp(error: Error): void {
		if (this.#stopping) return;
		this.#error = error;
		const fields = { worker: this.#options.name };
		this.#log.write('error', `the worker is shutting down: ${error.message}`, fields);
		void this.stop();
	}

	// Ends the worker if a queue has no slot left that works. No stop waits for stuck handlers.
	#watchSlots(now: number): void {
		const { running, stuck } = this.#runner;
		const before = now - this.#options.stuckAfter;
		// During an outage, handlers may just be waiting for the database.
		const isOutage = this.#connections.some(({ failedAt }) => failedAt > before);
		const queue = isOutage ? undefined : this.#runner.findStuck(before);
		if (queue !== undefined) this.#giveUp(new Stuck(queue.name));
		if (this.#stopping && stuck.size > 0 && stuck.size === running.size) void this.stop(0);
	}

	/** Returns the worker's current health, without querying the database. */
	health(): Health {
		const { running, stuck, lost, unknown } = this.#runner;
		const stopped = this.#exit ?? this.#error?.message;
		const causes = [stopped, ...this.#connections.map((one) => one.problem)];
		const fatal = causes.flatMap((cause) => cause || []);
		if (fatal.length === 0 && !this.#checked) fatal.push('the worker has not connected yet');
		const refused = this.#queues.flatMap((slots) => slots.problem ?? []);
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
