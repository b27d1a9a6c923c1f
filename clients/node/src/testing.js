// Test helpers that inspect enqueued jobs, run them, and advance jobq's clock.
'use strict';

const { isConnection, rowsOf, arrayText } = require('./database');
const { runInline } = require('./inline');
const json = require('./json');
const { Connection } = require('./connection');
const { Log } = require('./log');
const { handlerOf } = require('./perform');
const { refuseUnknown, interval } = require('./values');
const { Worker, LONGEST_WAIT, PART_FOR_START } = require('./worker');

const LONGEST = 60000;

const CREATE = `SELECT jobq.create_queue(q, on_conflict => 'keep') FROM unnest($1::text::text[]) q
	WHERE jobq._can_create_queue(q)`;
const UNTIL = 'SELECT (jobq.clock() + $1::text::interval)::text';
const WAIT = "CALL jobq.wait_idle($1::text::text[], '200 ms', stop_at => $2::text::timestamptz)";

// The payloads of the waiting jobs of this definition, in the order in which they were enqueued. In
// a transaction, its own jobs are there before it commits.
async function enqueued(db, definition) {
	const rows = await rowsOf(
		db,
		`SELECT payload::text AS payload FROM jobq.jobs
		WHERE queue = $1::text AND name = $2::text
			AND state IN ('ready', 'delayed', 'suspended', 'pending')
		ORDER BY job_id`,
		[definition.queue, definition.name],
	);
	return rows.map((row) => json.parse(row.payload));
}

// Runs all jobs that are ready, and those that become due within the time ahead, each at its time:
// the clock of jobq goes from one to the next. The database has to be marked as a test for that.
// At the end, it throws the first error of a handler.
async function runAll(database, definitions, { ahead, ignoreErrors = false, ...unknown } = {}) {
	refuseUnknown(unknown, 'ahead, ignoreErrors');
	for (const definition of definitions) {
		const first = definitions.find(
			({ name, queue }) => name === definition.name && queue === definition.queue,
		);
		if (first.handler?.run !== definition.handler?.run) {
			throw new TypeError(`the jobs named "${definition.name}" have different handlers`);
		}
	}
	const queues = [...new Set(definitions.map((definition) => definition.queue))];
	const run = isConnection(database) ? runInline : runInWorker;
	const errors = await run(database, definitions, queues, ahead);
	if (errors.length > 0 && !ignoreErrors) throw errors[0];
}

// Returns the errors of the handlers.
async function runInWorker(database, definitions, queues, ahead) {
	const errors = [];
	const warn = (fields) => 'err' in fields && errors.push(fields.err);
	// Exceptions that runAll() does not throw, such as a backoff function's, are printed.
	const error = (fields, message) => 'err' in fields && new Log().write('error', message, fields);
	const logger = { info() {}, warn, error };
	const worker = new Worker(database, {
		queues: Object.fromEntries(queues.map((queue) => [queue, 10])),
		name: 'runAll',
		[LONGEST_WAIT]: 20,
		[PART_FOR_START]: Infinity,
		logger,
	});
	for (const definition of definitions) {
		const handler = handlerOf(definition);
		worker.handle(definition, { tx: handler.tx }, handler.run);
	}
	const connection = new Connection(database, 'runAll', new Log(logger));
	const running = worker.run();
	try {
		await Promise.race([running, waitIdle(connection, worker, queues, ahead)]);
	} finally {
		worker.stop();
		await Promise.allSettled([running, connection.close()]);
	}
	return errors;
}

// jobq.wait_idle() needs READ COMMITTED but cannot run in a transaction block, so the level has to
// be set for the session. That is safe only if no other client will get the session.
async function useReadCommitted(connection) {
	if (connection.pooled) {
		throw new Error('runAll needs a direct connection unless READ COMMITTED is the default');
	}
	await connection.query("SET default_transaction_isolation = 'read committed'", [], LONGEST);
	connection.setsIsolation = false;
}

async function waitIdle(connection, worker, queues, ahead) {
	const first = async (text, values) => (await connection.query(text, values, LONGEST))[0][0];
	await connection.query(CREATE, [arrayText(queues)], LONGEST);
	if (connection.setsIsolation) await useReadCommitted(connection);
	const until = ahead ? await first(UNTIL, [interval(ahead, 'ahead')]) : null;
	for (const limit = performance.now() + LONGEST; ; ) {
		const idle = await first(WAIT, [arrayText(queues), until]);
		const { unknown, problems } = worker.health();
		// They would come back again and again.
		if (until && unknown.length > 0) throw new Error(`no handler for jobs named ${unknown}`);
		if (idle === 't') return;
		if (performance.now() > limit) {
			const still = `after ${LONGEST / 1000} s, there are still jobs to run`;
			throw new Error([still, ...problems].join('; '));
		}
	}
}

module.exports = { enqueued, runAll };
