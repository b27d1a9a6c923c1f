// Job definitions, and the calls that enqueue jobs in the application's transaction.

import { checkBackoff } from './backoff';
import { AS_CHILDREN, type ChildDefinition } from './children';
import { checkConnection, rowsOf, type Connection, type SqlValue } from './database';
import type { DefineOptions, Definition, PerformOptions } from './definition';
import type { ChildOptions, ScheduleOptions } from './enqueue-options';
import type { InternalDefinition } from './handlers';
import * as json from './json';
import { middlewareOf, inside } from './middleware';
import { checkObject, checkOptions, unknownOption } from './option-names';
import { ENQUEUE, SCHEDULE, argumentsOf, describeJob, callWith } from './options';
import { perform } from './perform';
import { createQueue, inQueue } from './queues';
import { scheduleWithoutMoving } from './schedules';
import * as tracing from './tracing';
import type { Unchecked } from './types';
import { checkFunction, refuse, jobId, text as asText } from './values';
import { signalName } from './waits';

// A call's options, which are validated when they are converted to SQL.
type CallOptions<Headers = tracing.JobHeaders> = Record<string, unknown> & { headers?: Headers };

// The ID is null only with onConflict: 'skip'. The overloads of Definition tell callers so.
interface EnqueuedRow {
	id: string;
}

// The options that a definition gives to each job. The first are functions of the payload there.
const OF_PAYLOAD = ['groupKey', 'uniqueKey', 'cost'];
const FOR_SCHEDULES = ['priority', 'maxAttempts', 'timeout', 'expiresIn', 'groupKey', 'cost'];
const FOR_UNIQUE_KEYS = ['onConflict', 'uniqueFor', 'maxDelay'];
const DEFAULTS = [...FOR_SCHEDULES, 'delay', 'uniqueKey', ...FOR_UNIQUE_KEYS];
const OPTIONS = ['queue', 'parse', 'backoff', 'aroundEnqueue', 'aroundJob', ...DEFAULTS];

const FIRST_ARGUMENTS = '$1::text, $2::text::jsonb, $3::text';
const SCHEDULE_ARGUMENTS =
	'queue => $1::text, payload => $2::text::jsonb, job_name => $3::text, cron => $4::text';

// Returns the payloads' JSON texts, or throws if PostgreSQL cannot store one of them.
function storablePayloads(texts: string[]): string[] {
	if (texts.length === 1) return [json.storable(texts[0], 'payload')];
	return texts.map((text, i) => json.storable(text, `payloads[${i}]`));
}

// Adds one job by the call that costs the server least. That returns NULL where inQueue() finds no
// row, and 0 for a job that is left out.
async function enqueueOne(
	db: Connection,
	values: string[],
	options: CallOptions,
): Promise<EnqueuedRow[]> {
	const members = json.stringify(describeJob(options));
	const plain = members === '{}';
	const text = `SELECT jobq._enqueue($1, $2, $3, ${plain ? 'NULL' : '$4'}) AS id`;
	for (;;) {
		const [{ id }] = await rowsOf<{ id: SqlValue }>(
			db,
			text,
			plain ? values : [...values, members],
		);
		if (id !== null) return [{ id: id === '0' ? null : id } as EnqueuedRow];
		await createQueue(db, values[0], { onConflict: 'keep' });
	}
}

class JobDefinition implements InternalDefinition, ChildDefinition {
	readonly name;
	readonly queue;
	readonly parse;
	readonly backoff;
	readonly aroundJob;
	#defaults: Record<string, unknown> = {};
	#aroundEnqueue;

	constructor(name: string, given: Partial<DefineOptions<unknown>> = {}) {
		checkObject(given);
		const { queue, parse, backoff, aroundEnqueue, aroundJob, ...options } = given;
		for (const [option, value] of Object.entries(options)) {
			if (!DEFAULTS.includes(option)) throw unknownOption(option, OPTIONS);
			if (value == null) continue;
			if (OF_PAYLOAD.includes(option) && typeof value !== 'function') {
				throw new TypeError(
					`the ${option} option of job "${name}" must be a function that takes the ` +
						'payload',
				);
			}
			if (!OF_PAYLOAD.includes(option)) argumentsOf({ [option]: value }, ENQUEUE);
			this.#defaults[option] = value;
		}
		if (typeof name !== 'string' || name === '') {
			throw new TypeError(
				'a job name is required, as in defineJob("send_mail", { queue: "mail" })',
			);
		}
		if (typeof queue !== 'string' || queue === '') {
			throw new TypeError(
				`job "${name}" requires a queue, as in defineJob("${name}", { queue: "mail" })`,
			);
		}
		checkBackoff(backoff, name);
		if (parse != null) checkFunction(parse, `the parse option of job "${name}"`);
		this.name = name;
		this.queue = queue;
		this.parse = parse;
		this.backoff = backoff;
		this.aroundJob = middlewareOf(aroundJob, 'aroundJob');
		this.#aroundEnqueue = middlewareOf(aroundEnqueue, 'aroundEnqueue');
	}

	// Calls the function of an option. Undefined is what a misspelt member of the payload gives.
	#of(option: string, payload: unknown): unknown {
		const value = (this.#defaults[option] as (payload: unknown) => unknown)(payload);
		if (value !== undefined) return value;
		throw new TypeError(
			`the ${option} function of job "${this.name}" returned undefined: return a value, or ` +
				'null to leave it unset',
		);
	}

	// Adds the options of the definition to those of a call, which take precedence even if null.
	#withDefaults<Headers = tracing.JobHeaders>(
		options: { headers?: Headers },
		payloads: unknown[],
		many: boolean,
	): CallOptions<Headers> {
		const all: CallOptions<Headers> = { ...options };
		if (!many && OF_PAYLOAD.some((option) => all[`${option}s`] != null)) {
			throw new TypeError(
				'groupKeys, uniqueKeys and costs are only valid with enqueueMany()',
			);
		}
		if (many && (all.uniqueKey ?? all.cost) != null) {
			throw new TypeError(
				'enqueueMany() does not accept uniqueKey or cost: use uniqueKeys and costs, with ' +
					'one value per payload',
			);
		}
		if (many && all.groupKey != null) {
			if (all.groupKeys != null)
				throw new TypeError('cannot specify both groupKey and groupKeys');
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
	#send<T, List extends tracing.JobHeaders[] | undefined>(
		payloads: unknown[],
		headers: List,
		send: (texts: string[], headers: List | tracing.JobHeaders[]) => Promise<T>,
		scheduled = false,
	): Promise<T> {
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
				throw new TypeError(
					'middleware must not add, remove or replace jobs: to change a payload, set ' +
						'job.payload',
				);
			}
			return send(
				storablePayloads(jobs.map((job) => json.payloadText(this, job.payload))),
				jobs.map((job) => (Object.keys(job.headers).length > 0 ? job.headers : null)),
			);
		});
	}

	async enqueue(db: Connection, payload: unknown, options = {}): Promise<string> {
		return this.#add(db, 'enqueue', payload, options);
	}

	async openBatch(db: Connection, payload: unknown, options = {}): Promise<string> {
		return this.#add(db, 'open_batch', payload, options);
	}

	async #add(
		db: Connection,
		call: 'enqueue' | 'open_batch',
		payload: unknown,
		given: object,
	): Promise<string> {
		checkConnection(db);
		checkObject(given);
		const options = tracing.inject(this.#withDefaults(given, [payload], false));
		const rows = await this.#send([payload], [options.headers], ([text], [headers]) => {
			const values = [this.queue, text, this.name];
			const all = { ...options, headers };
			if (call === 'enqueue') return enqueueOne(db, values, all);
			const args = callWith(FIRST_ARGUMENTS, values, all, ENQUEUE);
			return inQueue<EnqueuedRow>(db, `SELECT jobq.${call}(${args})::text AS id`, values);
		});
		return rows[0].id;
	}

	async enqueueMany(
		db: Connection,
		payloads: unknown[],
		given: { headers?: tracing.JobHeaders[] } = {},
	): Promise<string[]> {
		checkConnection(db);
		checkObject(given);
		if (!Array.isArray(payloads))
			throw new TypeError(
				'enqueueMany() requires an array of payloads. Did you forget an await?',
			);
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
			return inQueue<EnqueuedRow>(db, text, values, ' ORDER BY ord');
		});
		return rows.map((row) => row.id);
	}

	[AS_CHILDREN]<T>(
		payloads: unknown[],
		given: ChildOptions,
		send: (jobs: string) => Promise<T>,
	): Promise<T> {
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

	async schedule(
		db: Connection,
		cron: string,
		payload: unknown,
		given: ScheduleOptions = {},
	): Promise<void> {
		checkConnection(db);
		checkObject(given);
		if (typeof cron !== 'string') refuse(cron, 'cron', "a string such as '0 3 * * *'");
		const lost = Object.keys(this.#defaults).find((option) => !FOR_SCHEDULES.includes(option));
		if (lost !== undefined) {
			throw new TypeError(
				`cannot schedule job "${this.name}" because schedules do not support its ${lost} ` +
					'option: schedule a separate job that enqueues it',
			);
		}
		const options = {
			...this.#withDefaults(given, [payload], false),
			name: given.name ?? this.name,
		};
		const mayMoveByAccident =
			given.name == null && (given.onConflict ?? 'replace') === 'replace';
		const send = async ([text]: string[], [headers]: tracing.JobHeaders[]) => {
			const values = [this.queue, text, this.name, cron];
			const all = { ...options, headers, onConflict: undefined };
			const args = callWith(SCHEDULE_ARGUMENTS, values, all, SCHEDULE);
			const sql = `SELECT jobq.schedule(${args},
				on_conflict => $${values.length + 1}::text)::text AS next`;
			const save = async (onConflict: SqlValue) =>
				(await inQueue<{ next: SqlValue }>(db, sql, [...values, onConflict]))[0].next;
			if (mayMoveByAccident) await scheduleWithoutMoving(db, this, save);
			else await save(asText(given.onConflict ?? 'replace', 'onConflict'));
		};
		await this.#send([payload], [options.headers], send, true);
	}

	async perform(payload: unknown, options?: PerformOptions<unknown>): Promise<unknown> {
		return perform(this, payload, options);
	}
}

/**
 * Defines a kind of job, which you can then enqueue and register a handler for.
 *
 * `Result` is what the handler must return, and what `job.run()` gives to a parent. Results are
 * stored as JSON, so declare a timestamp as a string, not a `Date`. If you use OpenTelemetry, each
 * job's trace is automatically linked to the trace that enqueued it.
 *
 * @param name - The job name. A handler for `'*'` receives the queue's jobs that have no other
 *   handler, including unnamed jobs.
 * @param options - The queue, and defaults for every job.
 */
export function defineJob<Payload = Unchecked, Result = unknown>(
	name: string,
	options: DefineOptions<Payload>,
): Definition<Payload, Result> {
	// The type parameters only constrain callers. Internally, payloads and results are unknown.
	const definition: Definition<unknown> = new JobDefinition(
		name,
		options as DefineOptions<unknown>,
	);
	return definition as Definition<Payload, Result>;
}

/** What {@link signal} did. */
export type SignalStatus = 'woken' | 'kept' | 'duplicate' | 'not_found';

/**
 * Sends a signal to a job, which receives it in `job.suspend()`.
 *
 * A signal that arrives early is kept until the job waits for it. Requires the `manage` privilege,
 * or `enqueue` if your role enqueued the job.
 *
 * @param db - The connection, pool or transaction to use.
 * @param job - The job ID.
 * @param name - The signal name.
 * @param payload - Any JSON value. Without one, the job receives `true`.
 * @param options.uniqueKey - Deduplicates signals with this name. Set it if the sender may retry,
 *   as webhooks do.
 * @returns `'woken'` if the job was waiting for the signal, `'kept'` if it was stored for later
 *   (also for a dead job), `'duplicate'` for a repeated unique key, or `'not_found'` if the job has
 *   finished or does not exist.
 */
export async function signal(
	db: Connection,
	job: string,
	name: string,
	payload: unknown = true,
	options: { uniqueKey?: string } = {},
): Promise<SignalStatus> {
	checkConnection(db);
	checkOptions(options, ['uniqueKey']);
	const { uniqueKey = null } = options;
	const key = uniqueKey === null ? null : asText(uniqueKey, 'uniqueKey');
	const text = json.storable(json.payloadText({ parse: true }, payload ?? true), 'payload');
	const rows = await rowsOf<{ answer: SignalStatus }>(
		db,
		'SELECT jobq.signal($1::text::bigint, $2::text, $3::text::jsonb, $4::text) AS answer',
		[jobId(job), signalName(name), text, key],
	);
	return rows[0].answer;
}
