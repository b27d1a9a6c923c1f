// Shared fixtures: a database per file, a queue per test, and waiting with a timeout. The PG
// environment variables select the server.
'use strict';

const net = require('net');
const { randomInt } = require('crypto');
const { once } = require('events');
const { before, after } = require('node:test');
const assert = require('node:assert/strict');
const { setTimeout: sleep } = require('timers/promises');
const { Client, Pool } = require('pg');

const database = `jobq_node_${process.pid}`;
const url = `postgresql:///${database}`;
const pool = new Pool({ connectionString: url, max: 2, allowExitOnIdle: true });
let queues = 0;

// Runs statements in the maintenance database (PGDATABASE or "postgres").
async function administer(...statements) {
	const client = new Client({ database: process.env.PGDATABASE ?? 'postgres' });
	await client.connect();
	try {
		for (const statement of statements) await client.query(statement);
	} finally {
		await client.end();
	}
}

const dropDatabase = () => administer(`DROP DATABASE IF EXISTS ${database} WITH (FORCE)`);

before(async () => {
	try {
		await dropDatabase();
		// Set jobq.test before CREATE EXTENSION, so that the scheduler starts with it enabled.
		await administer(
			`CREATE DATABASE ${database} TEMPLATE template0 ENCODING 'UTF8'`,
			`ALTER DATABASE ${database} SET jobq.test = on`,
		);
		await sql('CREATE EXTENSION jobq');
	} catch (error) {
		console.error(
			'The tests need a server that preloads jobq, and a superuser: set PGHOST, PGPORT and ' +
				`PGUSER. ${error.message || error.code}`,
		);
		await dropDatabase().catch(() => {});
		process.exit(1);
	}
});

after(async () => {
	await pool.end();
	await dropDatabase();
});

async function sql(text, values) {
	return (await pool.query(text, values)).rows;
}

// Creates a queue that is dropped after the test. settings holds arguments for jobq.create_queue().
async function queue(t, settings = "max_attempts => 3, backoff => 'fixed', backoff_base => '0'") {
	const name = `queue ${process.pid} ${++queues}`;
	await sql(`SELECT jobq.create_queue('${name}', ${settings})`);
	t.after(async () => {
		await sql('SELECT jobq.unschedule(name) FROM jobq.schedules WHERE queue = $1', [name]);
		await sql('SELECT jobq.drop_queue($1, force => true)', [name]);
	});
	return name;
}

async function until(what, check, seconds = 60) {
	for (const end = Date.now() + seconds * 1000; ; await sleep(10)) {
		if (await check()) return;
		assert.ok(Date.now() < end, `timed out after ${seconds} s waiting until ${what}`);
	}
}

function untilJobs(ids, state) {
	return until(
		`the jobs are ${state}`,
		async () =>
			(
				await sql(
					`SELECT count(*)::int AS n
					FROM unnest($1::bigint[]) AS id, jobq.job(id) AS j WHERE j.state = $2`,
					[ids, state],
				)
			)[0].n === ids.length,
	);
}

// Asserts that jobq.verify() finds no inconsistencies.
async function verify() {
	assert.deepEqual(await sql('SELECT * FROM jobq.verify()'), []);
}

// Returns an unused port. It is below the ephemeral range, so the kernel won't assign it to another
// socket before the caller binds it.
async function freePort() {
	for (;;) {
		const port = randomInt(10000, 32768);
		const probe = net.connect(port, '127.0.0.1');
		try {
			await once(probe, 'connect');
		} catch {
			return port;
		} finally {
			probe.destroy();
		}
	}
}

// Returns a logger that appends its messages to the array.
function loggerInto(lines) {
	const write = (fields, message) => lines.push(message);
	return { info: write, warn: write, error: write };
}

const quiet = loggerInto([]);

module.exports = { url, sql, queue, until, untilJobs, freePort, verify, loggerInto, quiet };
