// The writes that a worker makes for its jobs, and the statement that sends a batch of each kind.
//
// An operation is { action, run }, plus the members that its action lists in `columns`.
'use strict';

const { arrayText } = require('./database');

// Defines an action whose statement has one array parameter per column, after the job IDs and
// tokens. sql() receives a FROM item with the columns job, token, those listed, and the position n.
// The statement returns rows of n, status and payload, as text.
function action(columns, sql) {
	const all = { job: 'bigint', token: 'bigint', ...columns };
	// Without the sub-selects, the planner would parse each array to estimate its length, and would
	// keep replanning for small batches.
	const arrays = Object.values(all).map((type, i) => `(SELECT $${i + 1}::text::${type}[])`);
	const batch = `unnest(${arrays.join()}) WITH ORDINALITY x (${Object.keys(all).join()}, n)`;
	return { columns: Object.keys(columns), text: sql(batch) };
}

// Each round sends the actions in this order. Whatever needs the lease comes before anything that
// gives it up. Completions come first among the latter, because the others release the rest of a
// group lease.
const ACTIONS = {
	// Log lines and the cost.
	note: action(
		{ value: 'jsonb', seq: 'int', cost: 'int' },
		(batch) => `SELECT n::text,
			CASE WHEN value IS NOT NULL THEN jobq.log(job, token, value, seq)::text END AS status,
			CASE WHEN cost IS NOT NULL THEN jobq.set_cost(job, token, cost)::text END AS payload
			FROM ${batch}`,
	),
	progress: action(
		{ value: 'jsonb' },
		(batch) => `SELECT n::text, jobq.progress(job, token, value)::text AS status FROM ${batch}`,
	),
	step: action(
		{ name: 'text', value: 'jsonb' },
		(batch) => `SELECT n::text, jobq.step(job, token, name, value)::text AS status
			FROM ${batch}`,
	),
	// Nearly every job needs this one, so it has a cheaper format. See sendBatch().
	complete: { text: 'SELECT jobq._complete_many($1, $2, $3, $4)' },
	suspend: action(
		{ name: 'text', timeout: 'interval', runAt: 'timestamptz', anyOf: 'text' },
		(batch) => `SELECT n::text, status, payload::text
			FROM ${batch}, jobq.suspend(job, token, name, timeout, runAt, anyOf::text[])`,
	),
	// The status is null if the children's queue has to be created first.
	await: action(
		{ name: 'text', jobs: 'jsonb', queue: 'text' },
		(batch) => `SELECT n::text, status, payload FROM ${batch}, LATERAL (
			SELECT min(status) AS status, json_agg(json_build_object('id', job_id::text,
				'state', state, 'result', result, 'error', error) ORDER BY i)::text AS payload
			FROM jobq.await(job, token, jobq.spawn(job, token, name, jobs))
				WITH ORDINALITY a (status, job_id, state, result, error, i)
			WHERE NOT jobq._can_create_queue(queue)) children`,
	),
	createQueue: action(
		{ queue: 'text' },
		(batch) => `SELECT n::text, jobq.create_queue(queue, on_conflict => 'keep')::text AS status
			FROM ${batch}`,
	),
	fail: {
		columns: ['error', 'retryIn', 'retry'],
		text: `SELECT n, status FROM jobq.fail_many($1, $2, NULL, NULL, $3, $4, $5)
			WITH ORDINALITY r (job_id, status, n)
			WHERE status IN ('lost', 'out_of_order', 'dead', 'blocked')`,
	},
	// Precedes the release, so that no other worker starts the released jobs.
	coolDown: action(
		{ queue: 'text', delay: 'interval', groupKey: 'text' },
		(batch) => `SELECT n::text,
			jobq.cool_down(queue, least(delay, '1 day'), groupKey)::text AS status FROM ${batch}`,
	),
	release: action(
		{ delay: 'interval', reason: 'text' },
		(batch) => `SELECT positions[i]::text, status
			FROM (SELECT delay, reason, array_agg(job) AS jobs, array_agg(token) AS tokens,
					array_agg(n) AS positions
				FROM ${batch} GROUP BY delay, reason ORDER BY min(n)) alike,
				jobq.release_many(jobs, tokens, delay, reason) WITH ORDINALITY r (job_id, status, i)
			WHERE status <> 'ok'`,
	),
	// Releases jobs that have no handler. They all get the last one's delay.
	releaseUnknown: {
		columns: ['delay'],
		text: `SELECT n, status FROM jobq.release_many($1, $2,
			($3::interval[])[cardinality($3::interval[])], no_handler => true)
			WITH ORDINALITY r (job_id, status, n) WHERE status <> 'ok'`,
	},
	// These two send nothing. See Results.flush() and Results.handOver().
	flush: null,
	handOver: null,
};

const OUTCOMES = new Set(['complete', 'fail', 'release', 'releaseUnknown']);

const jobColumns = (operations) => [
	`{${operations.map(({ run }) => run.id).join()}}`,
	`{${operations.map(({ run }) => run.token).join()}}`,
];

// Returns [text, values] for operations that have the same action, other than complete.
function statementOf(operations) {
	const { text, columns } = ACTIONS[operations[0].action];
	const column = (name) => arrayText(operations.map((operation) => operation[name]));
	return [text, [...jobColumns(operations), ...columns.map(column)]];
}

// Sends operations that have the same action with query(text, values), in a single statement that
// waits at most lockTimeout milliseconds for a lock. Returns rows of [position, status, payload],
// counting from 1. An outcome that needs no attention may have no row.
async function sendBatch(query, operations, lockTimeout) {
	if (operations[0].action === 'complete') {
		const results = operations.some(({ result }) => result !== null)
			? `[${operations.map(({ result }) => result ?? 'null').join()}]`
			: null;
		const values = [...jobColumns(operations), results, lockTimeout];
		const [[rows]] = await query(ACTIONS.complete.text, values);
		return JSON.parse(rows) ?? [];
	}
	const [text, values] = statementOf(operations);
	// The server evaluates the condition first.
	const limited = `SELECT * FROM (${text}) limited
		WHERE (SELECT set_config('lock_timeout', $${values.length + 1}, true)) <> ''`;
	return query(limited, [...values, lockTimeout]);
}

// Returns the cool-down that a Snooze asks for, or null.
function coolDownOf(run, { delay, coolDown }) {
	if (!coolDown) return null;
	const groupKey = coolDown === 'group' ? run.groupKey : '';
	return { action: 'coolDown', run, queue: run.queueName, delay, groupKey };
}

module.exports = { ACTIONS, OUTCOMES, statementOf, sendBatch, coolDownOf };
