// The conformance adapter's enqueue_each command.
'use strict';

const { AsyncLocalStorage } = require('node:async_hooks');
const { mock } = require('node:test');
const { setTimeout: sleep } = require('node:timers/promises');
const { Client, Pool } = require('pg');

const caller = new AsyncLocalStorage();
const setAccess = () => `SET default_transaction_read_only = ${caller.getStore() % 2 === 1}`;

class ScopedClient extends Client {
	async query(...args) {
		await super.query(setAccess());
		return super.query(...args);
	}
}

const hooks = {
	timers: () => mock.timers.enable(),
	method: () =>
		mock.method(Pool.prototype, 'query', async function (...args) {
			const client = await this.connect();
			await client.query(setAccess());
			return client.query(...args).finally(() => client.release());
		}),
	tracing: (pool) => {
		mock.method(Object.getPrototypeOf(Pool.prototype), 'connect');
		pool.on('acquire', () => {});
	},
};

async function enqueueEach(url, job, { payloads, every, timeout, hook }, tell) {
	const pool = new Pool({
		connectionString: url,
		max: 4,
		connectionTimeoutMillis: timeout,
		Client: hook === 'connection' ? ScopedClient : undefined,
	}).on('error', () => {});
	hooks[hook]?.(pool);
	const calls = payloads.map(async (payload, n) => {
		if (every) await sleep(n * every);
		const start = performance.now();
		try {
			return await caller.run(payload, () => job.enqueue(pool, payload));
		} catch {
			tell({ event: 'enqueue_failed', ms: performance.now() - start });
			return null;
		}
	});
	const ids = await Promise.all(calls);
	await pool.end();
	mock.reset();
	return ids;
}

module.exports = { enqueueEach };
