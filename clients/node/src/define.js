// Job definitions, and the calls that enqueue jobs in the application's transaction.
'use strict';

const { checkBackoff } = require('./backoff');
const { AS_CHILDREN } = require('./children');
const { rowsOf } = require('./database');
const json = require('./json');
const { middlewareOf, inside } = require('./middleware');
const { ENQUEUE, SCHEDULE, argumentsOf, describeJob, callWith } = require('./options');
const { perform } = require('./perform');
const { createQueue, inQueue } = require('./queues');
const tracing = require('./tracing');
const { refuseUnknown, integer, jobId, text: asText } = require('./values');
const { signalName } = require('./waits');

// The options that a definition gives to each job. The first are functions of the payload there.
const OF_PAYLOAD = ['groupKey', 'uniqueKey', 'cost'];
const FOR_SCHEDULES = ['priority', 'maxAttempts', 'timeout', 'expiresIn', 'groupKey', 'cost'];
const FOR_UNIQUE_KEYS = ['onConflict', 'uniqueFor', 'maxDelay'];
const DEFAULTS = [...FOR_SCHEDULES, 'delay', 'uniqueKey', ...FOR_UNIQUE_KEYS];
const OPTIONS = ['queue', 'parse', 'backoff', 'aroundEnqueue', 'aroundJob', ...DEFAULTS].join(', ');

const FIRST_ARGUMENTS = '$1::text, $2::text::jsonb, $3::text';

// Returns the payloads' JSON texts, or throws if PostgreSQL cannot store one of them.
function storablePayloads(texts) {
	if (texts.length === 1) return [json.storable(texts[0], 'payload')];
	return texts.map((text, i) => json.storable(text, `payloads[${i}]`));
}

// Adds one job by the call that costs the server least. That returns NULL where inQueue() finds no
// row, and 0 for a job that is left out.
async function enqueueOne(db, values, options) {
	const members = json.stringify(describeJob(options));
	const plain = members === '{}';
	const text = `SELECT jobq._enqueue($1, $2, $3, ${plain ? 'NULL' : '$4'}) AS id`;
	for (;;) {
		const [{ id }] = await rowsOf(db, text, plain ? values : [...values, members]);
		if (id !== null) return [{ id: id === '0' ? null : id }];
		await createQueue(db, values[0], { onConflict: 'keep' });
	}
}

class Definition {
	#defaults = {};
	#aroundEnqueue;

	constructor(name, { queue, parse, backoff, aroundEnqueue, aroundJob, ...options }) {
		for (const [option, value] of Object.entries(options)) {
			if (!DEFAULTS.includes(option)) refuseUnknown({ [option]: value }, OPTIONS);
			if (value == null) continue;
			if (OF_PAYLOAD.includes(option) && typeof value !== 'function') {
				throw new TypeError(`${option} of "${name}" must be a function of the payload`);
			}
			if (!OF_PAYLOAD.includes(option)) argumentsOf({ [option]: value }, ENQUEUE);
			this.#defaults[option] = value;
		}
		if (typeof name !== 'string' || name === '') {
			throw new TypeError('a job needs a name: defineJob("send_mail", { queue: "mail" })');
		}
		if (typeof queue !== 'string' || queue === '') {
			throw new TypeError(
				`the job "${name}" needs a queue: defineJob("${name}", { queue: "mail" })`,
			);
		}
		checkBackoff(backoff, name);
		this.name = name;
		this.queue = queue;
		this.parse = parse;
		this.backoff = backoff;
		this.aroundJob = middlewareOf(aroundJob, 'aroundJob');
		this.#aroundEnqueue = middlewareOf(aroundEnqueue, 'aroundEnqueue');
	}

	// Calls the function of an option. Undefined is what a misspelt member of the payload gives.
	#of(option, payload) {
		const value = this.#defaults[option](payload);
		if (value !== undefined) return value;
		throw new TypeError(
			`${option} of "${this.name}" has returned undefined: return null if a job has none`,
		);
	}

	// Adds the options of the definition to those of a call, which take precedence even if null.
	#withDefaults(options, payloads, many) {
		const all = { ...options };
		if (!many && OF_PAYLOAD.some((option) => all[`${option}s`] != null)) {
			throw new TypeError('groupKeys, uniqueKeys and costs need enqueueMany');
		}
		if (many && all.groupKey != null) {
			if (all.groupKeys != null) throw new TypeError('give groupKey or groupKeys, not both');
			all.groupKeys = payloads.map(() => all.groupKey);
			delete all.groupKey;
		}
		for (const [option, value] of Object.entries(this.#defaults)) {
			if (option === 'delay' && all.runAt != null) continue;
			if (all[option] === null || (many && all[`${option}s`] === null)) continue;
			if (!OF_PAYLOAD.includes(option)) all[option] ??= value;
			else if (many) all[`${option}s`] ??= payloads.map((one) => this.#of(option, one));
			else all[option] ??= this.#of(option, payloads[0]);
		}
		// The call or the definition's function may say that this job is not unique.
		if (this.#defaults.uniqueKey && (all.uniqueKey ?? all.uniqueKeys) == null) {
			for (const option of FOR_UNIQUE_KEYS) delete all[option];
		}
		return all;
	}

	// Calls send(texts, headers) with an element for each payload, inside the middleware.
	#send(payloads, headers, send, scheduled = false) {
		const texts = payloads.map((payload) => json.payloadText(this, payload));
		if (this.#aroundEnqueue.length === 0) return send(storablePayloads(texts), headers);
		const jobs = texts.map((text, i) => ({
			name: this.name,
			queue: this.queue,
			payload: json.parse(text),
			headers: { ...headers?.[i] },
			scheduled,
		}));
		const shown = [...jobs];
		return inside(this.#aroundEnqueue, shown, () => {
			// To ignore a replaced job would store in the clear what was to be encrypted.
			if (shown.length !== jobs.length || shown.some((job, i) => job !== jobs[i])) {
				throw new TypeError('a middleware has changed the list of jobs: set job.payload');
			}
			return send(
				storablePayloads(jobs.map((job) => json.payloadText(this, job.payload))),
				jobs.map((job) => (Object.keys(job.headers).length > 0 ? job.headers : null)),
			);
		});
	}

	// Adds one job and returns its id, or null if onConflict 'skip' has left it out.
	async enqueue(db, payload, options = {}) {
		return this.#add(db, 'enqueue', payload, options);
	}

	// Adds a job that starts when all jobs with the option batch have completed, and returns the id
	// of the batch.
	async openBatch(db, payload, options = {}) {
		return this.#add(db, 'open_batch', payload, options);
	}

	async #add(db, call, payload, given) {
		const options = tracing.inject(this.#withDefaults(given, [payload], false));
		const rows = await this.#send([payload], [options.headers], ([text], [headers]) => {
			const values = [this.queue, text, this.name];
			const all = { ...options, headers };
			if (call === 'enqueue') return enqueueOne(db, values, all);
			const args = callWith(FIRST_ARGUMENTS, values, all, ENQUEUE);
			return inQueue(db, `SELECT jobq.${call}(${args})::text AS id`, values);
		});
		return rows[0].id;
	}

	// Adds one job for each payload and returns their ids.
	async enqueueMany(db, payloads, given = {}) {
		if (!Array.isArray(payloads)) throw new TypeError('enqueueMany needs an array: await it');
		if (payloads.length === 0) return [];
		const each = given.headers ?? payloads;
		if (!Array.isArray(each) || each.length !== payloads.length) {
			throw new TypeError('headers must be an array with one element for each payload');
		}
		const all = this.#withDefaults(given, payloads, true);
		const options = tracing.injectMany(all, payloads.length);
		const rows = await this.#send(payloads, options.headers, (texts, headers) => {
			const values = [this.queue, `[${texts.join()}]`, this.name];
			const args = callWith(FIRST_ARGUMENTS, values, { ...options, headers }, ENQUEUE);
			const text = `SELECT job_id::text AS id FROM jobq.enqueue_many(${args})`;
			return inQueue(db, text, values, ' ORDER BY ord');
		});
		return rows.map((row) => row.id);
	}

	[AS_CHILDREN](payloads, given, send) {
		const options = tracing.inject(given);
		const each = payloads.map((payload) => this.#withDefaults(options, [payload], false));
		const headers = payloads.map(() => options.headers);
		return this.#send(payloads, headers, (texts, sent) => {
			const jobs = texts.map((text, i) => {
				const members = describeJob({ ...each[i], headers: sent[i] });
				const child = { ...members, queue: this.queue, name: this.name };
				return `{"payload":${text},${json.stringify(child).slice(1)}`;
			});
			return send(`[${jobs.join()}]`);
		});
	}

	// Adds a job at each time of the cron expression. The schedule is called like the job, if it
	// has no other name.
	async schedule(db, cron, payload, given = {}) {
		const lost = Object.keys(this.#defaults).find((option) => !FOR_SCHEDULES.includes(option));
		if (lost !== undefined) {
			throw new TypeError(
				`"${this.name}" has the option ${lost}, which a schedule cannot give to its ` +
					'jobs: schedule another job that enqueues this one',
			);
		}
		const options = { ...this.#withDefaults(given, [payload]), name: given.name ?? this.name };
		const send = ([text], [headers]) => {
			const values = [this.queue, text, this.name, cron];
			const args = callWith(
				'queue => $1::text, payload => $2::text::jsonb, job_name => $3::text, ' +
					'cron => $4::text',
				values,
				{ ...options, headers },
				SCHEDULE,
			);
			return inQueue(db, `SELECT jobq.schedule(${args})::text AS next`, values);
		};
		await this.#send([payload], [options.headers], send, true);
	}

	// Runs the handler without a database, for a test.
	async perform(payload, options) {
		return perform(this, payload, options);
	}
}

function defineJob(name, options = {}) {
	return new Definition(name, options);
}

// After this, only members can add jobs to the batch. Its job starts when all members have
// completed.
async function closeBatch(db, batch) {
	const rows = await rowsOf(db, 'SELECT jobq.close_batch($1::text::bigint)::text AS closed', [
		integer(batch, 'the id of a batch'),
	]);
	return rows[0].closed === 'true';
}

// Sends a signal to a job that waits for it in job.suspend(), or will. Without a payload, suspend()
// returns true, because null means a timeout.
async function signal(db, job, name, payload = true, options = {}) {
	const { uniqueKey = null, ...unknown } = options;
	refuseUnknown(unknown, 'uniqueKey');
	const key = uniqueKey === null ? null : asText(uniqueKey, 'uniqueKey');
	const text = json.storable(json.payloadText({ parse: true }, payload ?? true), 'payload');
	const rows = await rowsOf(
		db,
		'SELECT jobq.signal($1::text::bigint, $2::text, $3::text::jsonb, $4::text) AS answer',
		[jobId(job), signalName(name), text, key],
	);
	return rows[0].answer;
}

module.exports = { defineJob, closeBatch, signal };
