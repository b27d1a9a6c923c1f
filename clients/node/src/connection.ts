// A worker connection that reconnects automatically, and runs statements one at a time in order.

import { createHash } from 'crypto';
import { Socket } from 'net';
import { Client, type ClientConfig } from 'pg';
import type { Duplex } from 'stream';
import { setTimeout, clearTimeout } from 'timers';
import type { Database } from './database';
import { reasonOf } from './error-text';
import type { QueryError } from './faults';
import { hostsOf } from './hosts';
import type { Log } from './log';
import { ask, type Parameter, type Row, type StatementConfig } from './statement';

type SocketClient = Client & { destroySocket(): void; processID?: number };

// After the deadline of a call, for an answer that has come while the process stood still.
const LAST_CHANCE = 100;
const FIRST_PAUSE = 50;
const LONGEST_PAUSE = 500;
const CONNECT_TIMEOUT = 5000; // for each host
const CLOSE_GRACE = 1000; // what the server has to answer the end of the connection

// These errors are about the session or its server, not about the statement: it is read-only, or
// has no working jobq. A new connection may reach a better one.
const SESSION_FAULTS = /^(08|25006|3F000|42883|55000|57P)/;

// These calls raise 0A000 if the session has the wrong isolation level. From any other call, that
// code means that the request is unsupported.
const NEEDS_READ_COMMITTED = /jobq\.(_dequeue_any|wait)\(/;

// A prepared statement is missing, or exists already. So there is a pooler after all.
const OTHER_SESSION = /^(26000|42P05)$/;

const SESSION = `SELECT current_setting('transaction_read_only'), pg_backend_pid(),
	current_setting('default_transaction_isolation') IN ('repeatable read', 'serializable')`;
const SESSION_LIVENESS = 'SET jobq.session_liveness = on';

// Claims, waits and batches of operations. They are prepared, because the server would often take
// longer to parse and plan them than to run them.
const FREQUENT = /^(SELECT jobq\._|CALL |SELECT \* FROM \()/;

export const sleep = (ms: number) =>
	new Promise<void>((resolve) => {
		setTimeout(resolve, ms);
	});

// True for errors after which the connection is useless.
function brokeConnection({ code = '', severity }: QueryError, text: string): boolean {
	if (code === '0A000') return NEEDS_READ_COMMITTED.test(text);
	return !severity || /^(FATAL|PANIC)$/.test(severity) || SESSION_FAULTS.test(code);
}

// A client of pg that has its socket. end() would wait for a server that may never answer.
function newClient({ stream = () => new Socket(), ...config }: ClientConfig): SocketClient {
	let socket: Duplex | undefined;
	const client = new Client({
		// After a failover that moves the address, the next keepalive tells that the connection is
		// dead.
		keepAlive: true,
		keepAliveInitialDelayMillis: 1000,
		...config,
		pipeline: false, // in that mode, pg refuses a Statement
		stream: (...args) => (socket = typeof stream === 'function' ? stream(...args) : stream),
	});
	return Object.assign(client, { destroySocket: () => socket?.destroy() });
}

export class Connection {
	problem: string | null = null; // why calls fail, until one succeeds
	failedAt = -Infinity; // when a call last failed for such a reason
	sent = 0; // when the last statement went out
	pooled = false; // each transaction may get another session
	// The default isolation level is above READ COMMITTED, so each statement sets the level for its
	// own transaction. A session-wide SET would leak to a pooler's other clients.
	setsIsolation = false;
	sessionLiveness = false; // the groups of each new session are free as soon as it ends
	applicationName = 'jobq'; // unless the URL, the configuration or PGAPPNAME sets one
	#sessionChanges = false; // an error has revealed a pooler that looks like a server
	#prepared = new Map<string, StatementConfig>(); // by their text
	#database;
	#role;
	#log;
	#client: SocketClient | null = null;
	#pause = 0;
	#last: Promise<unknown> = Promise.resolve();
	#closed = false;
	#cut: SocketClient | null = null; // the client that cut() has closed
	#giveUp: (() => void) | null = null; // ends the attempt to connect that is under way

	// The database is a URL, the configuration of a pg client, or a function that returns one. The
	// role says in the log what the connection is for.
	constructor(database: Database, role: string, log: Log) {
		this.#database = database;
		this.#role = role;
		this.#log = log;
	}

	get connected() {
		return this.#client !== null;
	}

	// Runs a statement and returns its rows as arrays of texts. Without an answer after the
	// deadline the connection is closed. If there is a function read, it gets the rows as soon as
	// they have come, and its result is returned. A promise would pass them on later.
	query<T = Row[]>(
		text: string,
		values: Parameter[],
		deadline: number,
		read = (rows: Row[]) => rows as T,
	): Promise<NoInfer<T>> {
		const result = this.#last.then(() => this.#run(text, values, deadline, read));
		this.#last = result.catch(() => {});
		return result;
	}

	async #run<T>(
		text: string,
		values: Parameter[],
		deadline: number,
		read: (rows: Row[]) => T,
	): Promise<T> {
		const client = this.#client || (await this.#connect());
		let late = false;
		const giveUp = () => {
			late = true;
			client.destroySocket();
		};
		let timer = setTimeout(() => {
			timer = setTimeout(giveUp, LAST_CHANCE);
		}, deadline);
		try {
			const statement = this.#statement(text);
			statement.setsIsolation = this.setsIsolation;
			this.sent = performance.now();
			const result = await ask(client, statement, values, read);
			statement.isPrepared = true;
			this.#answered();
			return result;
		} catch (caught) {
			const error = caught as QueryError;
			const otherSession = OTHER_SESSION.test(error.code ?? '');
			this.#sessionChanges ||= otherSession;
			if (late || otherSession || brokeConnection(error, text)) {
				error.disconnected = true;
				if (client !== this.#cut) {
					this.failed(late ? `the server did not respond within ${deadline} ms` : error);
				}
				this.#drop(client);
			} else if (this.setsIsolation) {
				await client.query('ROLLBACK').catch(() => this.#drop(client));
			}
			throw error;
		} finally {
			clearTimeout(timer);
		}
	}

	#statement(text: string): StatementConfig {
		if (this.pooled || !FREQUENT.test(text)) return { text };
		if (!this.#prepared.has(text)) {
			// The name depends on the text, so that it means the same in each session.
			const hash = createHash('sha256').update(text).digest('hex');
			this.#prepared.set(text, { text, name: `jobq_${hash.slice(0, 16)}` });
		}
		return this.#prepared.get(text)!;
	}

	#answered() {
		if (this.problem === null) return;
		this.#log.write('info', `database is available again (${this.#role} connection)`);
		this.problem = null;
		this.#pause = 0;
	}

	// Notes why a call has failed, and logs a new reason. Returns the pause before the next call.
	failed(error: unknown): number {
		const reason = reasonOf(error);
		const problem = `database is unavailable (${this.#role} connection), retrying: ${reason}`;
		if (problem !== this.problem && !this.#closed) this.#log.write('warn', problem);
		this.problem = problem;
		this.failedAt = performance.now();
		this.#pause = Math.min(Math.max(this.#pause * 2, FIRST_PAUSE), LONGEST_PAUSE);
		return this.#pause;
	}

	// Tries each host once. After a failure the next call waits, each time twice as long.
	async #connect() {
		try {
			if (this.#pause > 0) await this.#within(this.#pause * (0.5 + Math.random() / 2));
			const { configs, mayBeReadOnly } = hostsOf(await this.#address());
			const errors = [];
			for (const config of configs) {
				try {
					return await this.#open(config, mayBeReadOnly);
				} catch (error) {
					errors.push(error);
				}
			}
			throw errors.length === 1 ? errors[0] : new AggregateError(errors);
		} catch (error) {
			this.failed(error);
			throw Object.assign(new Error(reasonOf(error)), { disconnected: true });
		}
	}

	async #address() {
		if (typeof this.#database !== 'function') return this.#database;
		const pending = (this.#database as () => Promise<string | object>)();
		const answer = await this.#within(CONNECT_TIMEOUT * 2, pending);
		if (answer == null)
			throw new Error('the database function must return a URL or a pg client configuration');
		return answer;
	}

	// Returns what the promise returns, or undefined after this time or at close().
	#within<T>(ms: number, promise = new Promise<T>(() => {})): Promise<T | void> {
		let timer: NodeJS.Timeout;
		const over = new Promise<void>((resolve) => {
			timer = setTimeout(resolve, this.#closed ? 0 : ms);
			this.#giveUp = resolve;
		});
		return Promise.race([promise, over]).finally(() => clearTimeout(timer));
	}

	async #open(config: ClientConfig, mayBeReadOnly: boolean): Promise<SocketClient> {
		if (this.#closed) throw new Error('the worker has stopped');
		const client = newClient({ fallback_application_name: this.applicationName, ...config });
		client.on('error', () => this.#drop(client)).on('end', () => this.#drop(client));
		const begin = async () => {
			await client.connect();
			const row = await ask(client, { text: SESSION }, [], (rows) => rows[0]);
			const [readOnly, pid, strict] = row;
			// Most poolers tell their clients a process id of their own making. pg has it only
			// under this undocumented name. The test "a direct connection prepares the frequent
			// statements" notices a change.
			const pooled = this.#sessionChanges || Number(pid) !== client.processID;
			if (this.sessionLiveness) {
				// The session of a pooler would keep the setting for its other clients.
				if (pooled)
					this.#log.write(
						'warn',
						'session liveness is disabled because the connection goes through a pooler',
					);
				else await ask(client, { text: SESSION_LIVENESS }, [], () => {});
			}
			return { readOnly: readOnly === 'on' && !mayBeReadOnly, pooled, strict };
		};
		try {
			const limit = config.connectionTimeoutMillis || CONNECT_TIMEOUT;
			const session = await this.#within(limit, begin());
			if (!session || session.readOnly || this.#closed) {
				const why = session?.readOnly ? 'is read-only' : 'did not respond in time';
				throw new Error(`the server at ${client.host}, port ${client.port} ${why}`);
			}
			this.pooled = session.pooled;
			this.setsIsolation = session.strict === 't';
		} catch (error) {
			client.destroySocket();
			throw error;
		}
		this.#client = client;
		this.#prepared.clear();
		return client;
	}

	#drop(client: SocketClient): void {
		if (this.#client !== client) return;
		this.#client = null;
		client.destroySocket();
	}

	// Ends the running statement by closing the connection. A cancel request would be kinder, but
	// it can crash the PgBouncer of Debian 12.
	cut() {
		if (this.#client === null) return;
		this.#cut = this.#client;
		this.#drop(this.#client);
	}

	async close() {
		this.#closed = true;
		this.#giveUp?.();
		const client = this.#client;
		this.#client = null;
		if (!client) return;
		const timer = setTimeout(() => client.destroySocket(), CLOSE_GRACE);
		await client.end().catch(() => {});
		clearTimeout(timer);
	}
}
