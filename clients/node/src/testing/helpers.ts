// Test helpers that inspect enqueued jobs, run them, and advance jobq's clock.

import { WorkerLog, type LogFields } from '../client/logger';
import { requireHandler } from '../client/perform';
import { checkOptions } from '../db/check-options';
import { Connection as WorkerConnection } from '../db/connection';
import {
	checkConnection,
	isConnection,
	queryRows,
	arrayLiteral,
	type Connection,
	type Database,
	type SqlValue,
	type Begin,
} from '../db/database';
import * as json from '../db/json';
import type { Jsonified } from '../db/jsonified';
import type { Interval } from '../db/types';
import { checkArgumentCount, intervalParam, throwInvalid } from '../db/values';
import type { Definition } from '../job/definition';
import { checkDefinition } from '../job/handlers';
import { queuesOf } from '../worker/slots';
import {
	Worker,
	MAX_CLAIM_WAIT,
	START_TIMEOUT_FRACTION,
	STOPS_WITHOUT_TRANSACTION,
	type InternalOptions,
} from '../worker/worker';
import { runInline } from './inline';

const RUN_ALL_TIMEOUT_MS = 60000;

const CREATE_QUEUES_SQL = `SELECT jobq.create_queue(q, on_conflict => 'keep')
	FROM unnest($1::text::text[]) q
	WHERE jobq._can_create_queue(q)`;
const EXPAND_PATTERNS_SQL = `SELECT ($1::text::text[] || array(SELECT queue FROM jobq.queues
	WHERE queue ^@ ANY ($2::text::text[]) ORDER BY 1))::text`;
const STOP_TIME_SQL = 'SELECT (jobq.clock() + $1::text::interval)::text';
const WAIT_IDLE_SQL =
	"CALL jobq.wait_idle($1::text::text[], '200 ms', stop_at => $2::text::timestamptz)";

/**
 * Returns the payloads of a definition's waiting jobs, for test assertions.
 *
 * It includes uncommitted jobs in your transaction. Payloads are returned as stored, without
 * running middleware.
 *
 * @param db - The connection, pool or transaction to use.
 * @param job - The job definition.
 */
export async function enqueued<Payload>(
	db: Connection,
	job: Definition<Payload>,
): Promise<Jsonified<Payload>[]> {
	checkArgumentCount('enqueued', arguments.length, 2);
	checkConnection(db);
	checkDefinition(job, 'the second argument of enqueued()');
	const rows = await queryRows(
		db,
		`SELECT payload::text AS value FROM jobq.jobs
		WHERE queue = $1::text AND name = $2::text
			AND state IN ('ready', 'delayed', 'suspended', 'pending')
		ORDER BY job_id`,
		[job.queue, job.name],
	);
	return rows.map((row) => json.parse(row.value));
}

/**
 * Runs all ready jobs, including the jobs that they enqueue, for integration tests.
 *
 * With `ahead`, it also advances jobq's clock, and runs delayed jobs, retries, schedules and
 * rate-limited jobs as they become due. This requires a test database
 * (`ALTER DATABASE ... SET jobq.test = on`). The clock stays ahead, so reset it between tests with
 * `SELECT jobq.test_reset()`, which also deletes all jobs.
 *
 * Given a URL, it starts a temporary worker. Given a connection, it runs jobs one at a time inside
 * your transaction, which you must then roll back. That also requires a test database.
 * Transactional handlers then receive your connection, bulk handlers get one job per call, and
 * schedules do not fire.
 *
 * The definitions' middleware runs too. Register handlers with `worker.handle()` first. That worker
 * does not need to run.
 *
 * @param database - A URL or your test's connection.
 * @param jobs - The job definitions to run.
 * @param options.ahead - How far to advance the clock, such as `'2 days'`.
 * @param options.ignoreErrors - Do not throw handler errors. Use this to test retries.
 * @throws If a handler failed, other than with `RetryIn` or `Discard`. The first such error is
 *   rethrown after all jobs have run. If a job cannot get its transaction, that error is thrown
 *   right away, even with `ignoreErrors`.
 */
export async function runAll(
	database: Connection | Database,
	jobs: Definition[],
	options: { ahead?: Interval; ignoreErrors?: boolean } = {},
): Promise<void> {
	checkArgumentCount('runAll', arguments.length, 3);
	checkOptions(options, ['ahead', 'ignoreErrors']);
	const { ahead, ignoreErrors = false } = options;
	if (!Array.isArray(jobs))
		throwInvalid(jobs, 'the second argument of runAll()', 'an array of job definitions');
	const definitions = jobs.map((job) => {
		checkDefinition(job, 'each job passed to runAll()');
		return job;
	});
	for (const definition of definitions) {
		const first = definitions.find(
			({ name, queue }) => name === definition.name && queue === definition.queue,
		);
		if (first?.handler?.run !== definition.handler?.run) {
			throw new TypeError(
				`two job definitions named "${definition.name}" have different handlers: rename ` +
					'one of them',
			);
		}
	}
	const queues = queuesOf(definitions);
	const errors = isConnection(database)
		? await runInline(database, definitions, queues, ahead)
		: await runInWorker(database, definitions, queues, ahead);
	if (errors.length > 0 && !ignoreErrors) throw errors[0];
}

// Runs the jobs in a temporary worker, and returns the errors that their handlers threw.
async function runInWorker(
	database: Database,
	definitions: Definition[],
	queues: string[],
	ahead: Interval | undefined,
): Promise<unknown[]> {
	const errors: unknown[] = [];
	const warn = (fields: LogFields) => 'err' in fields && errors.push(fields.err);
	// Print the errors that runAll() won't rethrow, such as those from a backoff function.
	const error = (fields: LogFields, message: string) =>
		'err' in fields && new WorkerLog().write('error', message, fields);
	const logger = { info() {}, warn, error };
	const options: InternalOptions = {
		queues: Object.fromEntries(queues.map((queue) => [queue, 10])),
		name: 'runAll',
		[MAX_CLAIM_WAIT]: 20,
		[START_TIMEOUT_FRACTION]: Infinity,
		[STOPS_WITHOUT_TRANSACTION]: true,
		logger,
	};
	const worker = new Worker(database, options);
	for (const definition of definitions) {
		const handler = requireHandler(definition);
		worker.handle(definition, { tx: handler.tx as Begin }, handler.run);
	}
	const connection = new WorkerConnection(database, 'runAll', new WorkerLog(logger));
	const running = worker.run();
	try {
		await Promise.race([running, waitIdle(connection, worker, definitions, ahead)]);
	} finally {
		void worker.stop();
		await Promise.allSettled([running, connection.close()]);
	}
	await running; // the queues may have become idle just before the worker failed
	return errors;
}

// jobq.wait_idle() needs READ COMMITTED but cannot run in a transaction block, so the level has to
// be set for the session. That is safe only if no other client will get the session.
async function useReadCommitted(connection: WorkerConnection): Promise<void> {
	if (connection.behindPooler) {
		throw new Error(
			'runAll() cannot use a connection pooler unless the default isolation level is READ ' +
				'COMMITTED: connect directly',
		);
	}
	await connection.query("SET default_transaction_isolation = 'read committed'", []);
	connection.overridesIsolation = false;
}

async function waitIdle(
	connection: WorkerConnection,
	worker: Worker,
	definitions: Definition[],
	ahead: Interval | undefined,
): Promise<void> {
	const queryValue = async (text: string, values: SqlValue[]) =>
		(await connection.query(text, values))[0][0];
	const queues = [...new Set(definitions.map(({ queue }) => queue))];
	const names = arrayLiteral(queues.filter((queue) => !queue.endsWith('*')));
	const prefixes = queues
		.filter((queue) => queue.endsWith('*'))
		.map((queue) => queue.slice(0, -1));
	// jobq.wait_idle() takes no patterns, and a handler may create a matching queue at any time.
	const listQueues = () => queryValue(EXPAND_PATTERNS_SQL, [names, arrayLiteral(prefixes)]);
	await connection.query(CREATE_QUEUES_SQL, [names]);
	if (connection.overridesIsolation) await useReadCommitted(connection);
	const until = ahead ? await queryValue(STOP_TIME_SQL, [intervalParam(ahead, 'ahead')]) : null;
	for (const deadline = performance.now() + RUN_ALL_TIMEOUT_MS; ;) {
		const watched = await listQueues();
		const idle = await queryValue(WAIT_IDLE_SQL, [watched, until]);
		const { unknown, problems } = worker.health();
		// Jobs without a handler would be redelivered over and over as the clock advances.
		if (until && unknown.length > 0)
			throw new Error(`no handler for jobs named ${unknown.join()}`);
		if (idle === 't' && watched === (await listQueues())) return;
		if (performance.now() > deadline) {
			const seconds = RUN_ALL_TIMEOUT_MS / 1000;
			const message = `timed out after ${seconds} s waiting for the remaining jobs`;
			throw new Error([message, ...problems].join('; '));
		}
	}
}
