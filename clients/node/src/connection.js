// A connection of the worker that comes back by itself. It runs one statement at a time, in the
// order of the calls.
'use strict';

const { Client } = require('pg');
const { ask } = require('./statement');

const FIRST_PAUSE = 100;
const LONGEST_PAUSE = 5000;
const CLOSE_GRACE = 1000; // what the server has to answer the end of the connection

const sleep = (ms) =>
	new Promise((resolve) => {
		setTimeout(resolve, ms);
	});

// True for errors after which the connection is useless: those without a SQLSTATE, and those that
// end the session.
function brokeConnection(error) {
	return (
		!error.severity || /^(FATAL|PANIC)$/.test(error.severity) || /^(08|57P0)/.test(error.code)
	);
}

class Connection {
	#config;
	#log;
	#client = null;
	#pause = 0;
	#last = Promise.resolve();
	#closed = false;
	#giveUp = null; // ends the attempt to connect that is under way

	constructor(config, log) {
		this.#config = {
			...config,
			keepAlive: true,
			connectionTimeoutMillis: 10000,
			pipeline: false, // in that mode, pg refuses a Statement
		};
		this.#log = log;
	}

	get connected() {
		return this.#client !== null;
	}

	// Runs a statement and returns its rows as arrays of texts. Without an answer after the
	// deadline the connection is closed. If there is a function read, it gets the rows as soon as
	// they have come, and its result is returned. A promise would pass them on later.
	query(text, values, deadline, read = (rows) => rows) {
		const result = this.#last.then(() => this.#run(text, values, deadline, read));
		this.#last = result.catch(() => {});
		return result;
	}

	async #run(text, values, deadline, read) {
		const client = this.#client || (await this.#connect());
		let late = false;
		const timer = setTimeout(() => {
			late = true;
			client.connection.stream.destroy();
		}, deadline);
		try {
			return await ask(client, text, values, read);
		} catch (error) {
			if (late || brokeConnection(error)) {
				error.disconnected = true;
				this.#drop(
					client,
					late ? new Error(`the server has not answered for ${deadline} ms`) : error,
				);
			}
			throw error;
		} finally {
			clearTimeout(timer);
		}
	}

	// Connects once. After a failure the next call waits, each time twice as long.
	async #connect() {
		if (this.#pause > 0 && !this.#closed) {
			await new Promise((resolve) => {
				const timer = setTimeout(resolve, this.#pause);
				this.#giveUp = () => {
					clearTimeout(timer);
					resolve();
				};
			});
		}
		if (this.#closed) {
			throw Object.assign(new Error('the worker has stopped'), { disconnected: true });
		}
		const client = new Client(this.#config);
		this.#giveUp = () => client.connection.stream.destroy();
		client.on('error', (error) => this.#drop(client, error));
		client.on('end', () =>
			this.#drop(client, new Error('the server has closed the connection')),
		);
		try {
			await client.connect();
		} catch (error) {
			this.#failed(error);
			client.connection.stream.destroy();
			throw Object.assign(error, { disconnected: true });
		} finally {
			this.#giveUp = null;
		}
		if (this.#pause > 0) this.#log('connected again');
		this.#pause = 0;
		this.#client = client;
		return client;
	}

	#failed(error) {
		if (this.#closed) return;
		if (this.#pause === 0) this.#log(`no connection, it tries again: ${error.message}`);
		this.#pause = Math.min(Math.max(this.#pause * 2, FIRST_PAUSE), LONGEST_PAUSE);
	}

	#drop(client, error) {
		if (this.#client !== client) return;
		this.#client = null;
		this.#failed(error);
		client.connection.stream.destroy();
	}

	// Ends the running statement by closing the connection. A cancel request would be kinder, but
	// it can crash the PgBouncer of Debian 12.
	cut() {
		const client = this.#client;
		this.#client = null;
		client?.connection.stream.destroy();
	}

	async close() {
		this.#closed = true;
		this.#giveUp?.();
		const client = this.#client;
		this.#client = null;
		if (!client) return;
		const timer = setTimeout(() => client.connection.stream.destroy(), CLOSE_GRACE);
		await client.end().catch(() => {});
		clearTimeout(timer);
	}
}

module.exports = { Connection, sleep };
