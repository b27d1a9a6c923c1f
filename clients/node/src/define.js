// Job definitions, and everything that adds jobs in the transactions of the user.
'use strict';

const { rowsOf, arrayText } = require('./database');
const { interval } = require('./outcomes');
const { perform } = require('./perform');
const tracing = require('./tracing');

// JSON would make {} of a promise.
function awaited(value) {
	if (typeof value?.then !== 'function') return value;
	throw new TypeError('a promise has no JSON form: await it first');
}

function refuseUnknown(options, known) {
	const [option] = Object.keys(options);
	if (option !== undefined) throw new TypeError(`unknown option "${option}"; known are ${known}`);
}

const json = (value) => JSON.stringify(value === undefined ? {} : awaited(value));
const time = (value) => (value instanceof Date ? value.toISOString() : value);

// The options of enqueue: the name of the SQL argument, its type, and how a value becomes text.
const OPTIONS = {
	priority: ['priority', 'int', String],
	delay: ['delay', 'interval', interval],
	runAt: ['run_at', 'timestamptz', time],
	groupKey: ['group_key', 'text', String],
	groupKeys: ['group_keys', 'text[]', arrayText],
	uniqueKey: ['unique_key', 'text', String],
	uniqueKeys: ['unique_keys', 'text[]', arrayText],
	maxAttempts: ['max_attempts', 'int', String],
	timeout: ['timeout', 'interval', interval],
	expiresIn: ['expires_in', 'interval', interval],
	headers: ['headers', 'jsonb', json],
	onConflict: ['on_conflict', 'text', String],
	uniqueUntil: ['unique_until', 'text', String],
	uniqueFor: ['unique_for', 'interval', interval],
	after: ['after', 'bigint[]', arrayText],
	afterDead: ['after_dead', 'text', String],
	batch: ['batch', 'bigint', String],
	groupLease: ['group_lease', 'interval', interval],
};

const SCHEDULE_OPTIONS = {
	timezone: ['timezone', 'text', String],
	missed: ['missed', 'text', String],
	overlap: ['overlap', 'text', String],
	priority: OPTIONS.priority,
	maxAttempts: OPTIONS.maxAttempts,
	enabled: ['enabled', 'boolean', String],
	onConflict: OPTIONS.onConflict,
};

// Appends the options that are given to the arguments of a call, as "name => $n".
function callWith(args, values, options, known) {
	let text = args;
	for (const [option, value] of Object.entries(options)) {
		if (value == null) continue;
		if (!Object.hasOwn(known, option)) {
			throw new TypeError(
				`unknown option "${option}"; known are ${Object.keys(known).join(', ')}`,
			);
		}
		const [name, type, toText] = known[option];
		values.push(toText(value));
		text += `, ${name} => $${values.length}::text::${type}`;
	}
	return text;
}

class JobDefinition {
	constructor(name, { queue, parse, ...unknown }) {
		refuseUnknown(unknown, 'queue, parse');
		if (typeof name !== 'string' || name === '') {
			throw new TypeError('a job needs a name: defineJob("send_mail", { queue: "mail" })');
		}
		if (typeof queue !== 'string' || queue === '') {
			throw new TypeError(
				`the job "${name}" needs a queue: defineJob("${name}", { queue: "mail" })`,
			);
		}
		this.name = name;
		this.queue = queue;
		this.parse = parse;
	}

	// Adds one job and returns its id.
	async enqueue(db, payload, options = {}) {
		return this.#add(db, 'enqueue', payload, options);
	}

	// Adds a job that starts when all jobs with the option batch have completed, and returns the id
	// of the batch.
	async openBatch(db, payload, options = {}) {
		return this.#add(db, 'open_batch', payload, options);
	}

	async #add(db, call, payload, options) {
		const values = [this.queue, json(payload), this.name];
		const args = callWith(
			'$1::text, $2::text::jsonb, name => $3::text',
			values,
			tracing.inject(options),
			OPTIONS,
		);
		const rows = await rowsOf(db, `SELECT jobq.${call}(${args})::text AS id`, values);
		return rows[0].id;
	}

	// Adds one job for each payload and returns their ids. If the server refuses some payloads, the
	// others are added, and the error has the ids: null for each refused one.
	async enqueueMany(db, payloads, options = {}) {
		const values = [this.queue, JSON.stringify(awaited(payloads).map(awaited)), this.name];
		const args = callWith(
			'$1::text, $2::text::jsonb, name => $3::text',
			values,
			tracing.injectMany(options, payloads.length),
			OPTIONS,
		);
		const rows = await rowsOf(
			db,
			`SELECT job_id::text AS id, status FROM jobq.enqueue_many(${args}) ORDER BY ord`,
			values,
		);
		const refused = rows.findIndex((row) => row.id === null);
		if (refused >= 0) {
			const error = new RangeError(
				`the payload at index ${refused} was refused: ${rows[refused].status}; ` +
					'the others are added unless you roll back',
			);
			throw Object.assign(error, { ids: rows.map((row) => row.id) });
		}
		return rows.map((row) => row.id);
	}

	// Adds a job at each time of the cron expression. The schedule is called like the job, if it
	// has no other name.
	async schedule(db, cron, payload, { name = this.name, ...options } = {}) {
		const values = [name, cron, this.queue, json(payload), this.name];
		const args = callWith(
			'$1::text, $2::text, $3::text, $4::text::jsonb, job_name => $5::text',
			values,
			options,
			SCHEDULE_OPTIONS,
		);
		await rowsOf(db, `SELECT jobq.schedule(${args})::text AS next`, values);
	}

	// Runs the handler without a database, for a test.
	async perform(payload, options) {
		return perform(this, payload, options);
	}
}

function defineJob(name, options = {}) {
	return new JobDefinition(name, options);
}

// After this, only members can add jobs to the batch. Its job starts when all members have
// completed.
async function closeBatch(db, batch) {
	const rows = await rowsOf(db, 'SELECT jobq.close_batch($1::text::bigint)::text AS closed', [
		String(batch),
	]);
	return rows[0].closed === 'true';
}

// Sends a signal to a job that waits for it in job.suspend(), or will. Without a payload, suspend()
// returns true, because null means a timeout.
async function signal(db, job, name, payload = true) {
	const rows = await rowsOf(
		db,
		'SELECT jobq.signal($1::text::bigint, $2::text, $3::text::jsonb) AS answer',
		[job == null ? null : String(job), name, json(payload ?? true)],
	);
	return rows[0].answer;
}

module.exports = { defineJob, closeBatch, signal, refuseUnknown };
