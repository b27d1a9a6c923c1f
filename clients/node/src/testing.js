// For the tests of an application: which jobs were enqueued, what their handlers do, and what
// happens in the next days.
'use strict';

const { rowsOf, arrayText } = require('./database');
const { interval } = require('./outcomes');
const { Connection } = require('./connection');
const { Log } = require('./log');
const { handlerOf } = require('./perform');
const { Worker } = require('./worker');

const WAIT_TIMEOUT = 30000;

const NEXT_DUE = `SELECT due::text
	FROM (SELECT min(next_due) FROM jobq.queues WHERE queue = ANY ($1::text::text[])
		UNION ALL
		SELECT min(next_run) FROM jobq.schedules WHERE queue = ANY ($1::text::text[])) AS x (due)
	WHERE due <= $2::text::timestamptz ORDER BY due LIMIT 1`;
const SET_CLOCK = `SELECT jobq.test_clock(
	greatest($1::text::timestamptz, jobq.clock()) - clock_timestamp())::text`;

// The payloads of the waiting jobs of this definition, in the order in which they were enqueued. In
// a transaction, its own jobs are there before it commits.
async function enqueued(db, definition) {
	const rows = await rowsOf(
		db,
		`SELECT payload::text AS payload FROM jobq.jobs
		WHERE queue = $1::text AND name = $2::text AND state IN ('ready', 'delayed', 'suspended', 'pending')
		ORDER BY job_id`,
		[definition.queue, definition.name],
	);
	return rows.map((row) => JSON.parse(row.payload));
}

// Runs all jobs that are ready, and those that become due within the time ahead, each at its time:
// the clock of jobq goes from one to the next. The database has to be marked as a test for that.
async function runAll(database, definitions, { ahead = 0 } = {}) {
	const queues = [...new Set(definitions.map((definition) => definition.queue))];
	const logger = { info() {}, warn() {}, error() {} };
	const worker = new Worker(database, {
		queues: Object.fromEntries(queues.map((queue) => [queue, 10])),
		name: 'runAll',
		signals: false,
		logger,
	});
	for (const definition of definitions) {
		const handler = handlerOf(definition);
		worker.handle(definition, { tx: handler.tx }, handler.run);
	}
	const connection = new Connection(database, 'runAll', new Log(logger));
	const first = async (text, values) =>
		(await connection.query(text, values, WAIT_TIMEOUT * 2))[0]?.[0];
	const running = worker.run();
	try {
		const end = await first('SELECT (jobq.clock() + $1::text::interval)::text', [
			interval(ahead),
		]);
		for (let due = true; due;) {
			const idle = await first('CALL jobq.wait_idle($1::text::text[], $2::text::interval)', [
				arrayText(queues),
				`${WAIT_TIMEOUT} ms`,
			]);
			if (idle !== 't') {
				throw new Error(
					`after ${WAIT_TIMEOUT / 1000} s, ${queues.join(', ')} still have jobs to run`,
				);
			}
			if (ahead === 0) return;
			due = await first(NEXT_DUE, [arrayText(queues), end]);
			await first(SET_CLOCK, [due ?? end]);
		}
	} finally {
		worker.stop();
		await Promise.all([running, connection.close()]);
	}
}

module.exports = { enqueued, runAll };
