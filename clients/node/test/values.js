// Sends awkward values through every place where jobq stores one, and prints what came back.
// clients/conformance/values.py compares the output with clients/conformance/values/node.txt.
'use strict';

const { inspect, isDeepStrictEqual } = require('util');
const { Pool } = require('pg');
const jobq = require('..');

const url = process.env.JOBQ_URL;
const pool = new Pool({ connectionString: url, max: 4 });
const REFUSAL = /is not JSON-serializable|which PostgreSQL cannot store|cannot be null/;

class Point {
	x = 1;
}

class Secret {
	#pin = 1234;

	matches(pin) {
		return pin === this.#pin;
	}
}

class Price {
	currency = 'EUR';
	#cents = 1999;

	get cents() {
		return this.#cents;
	}
}

function circular() {
	const node = {};
	node.next = node;
	return node;
}

const VALUES = {
	plain: () => ({ name: 'Zoë🙂', list: [1, 0.1, true, null], empty: {} }),
	zero: () => 0,
	false: () => false,
	empty_string: () => '',
	numeric_string: () => '12345e7',
	large_float: () => 1e21,
	unsafe_number: () => 2 ** 60,
	tiny_float: () => 5e-324,
	large_bigint: () => 2n ** 64n + 1n,
	proto_key: () => JSON.parse('{"__proto__":1}'),
	null: () => null,
	undefined: () => undefined,
	undefined_property: () => ({ a: undefined }),
	undefined_element: () => [undefined],
	sparse_array: () => new Array(1),
	negative_zero: () => -0,
	null_prototype: () => Object.assign(Object.create(null), { a: 1 }),
	small_bigint: () => 5n,
	date: () => new Date(0),
	nested_date: () => [{ at: new Date(0) }],
	date_tag: () => ({ jobq_date: 'today' }),
	type_tag: () => ({ jobq_type: 'Map', value: 'a' }),
	type_key: () => ({ jobq_type: 'mail' }),
	buffer: () => Buffer.from([1]),
	uint8_array: () => new Uint8Array([1]),
	instant: () => Temporal.Instant.fromEpochMilliseconds(0),
	duration: () => Temporal.Duration.from('PT1H'),
	url: () => new URL('file:///a'),
	to_json: () => ({ toJSON: () => 'a' }),
	instance: () => new Point(),
	nan: () => NaN,
	infinity: () => -Infinity,
	nested_nan: () => ({ a: [NaN] }),
	invalid_date: () => new Date(NaN),
	set: () => new Set([1]),
	nested_set: () => [{ a: new Set([1]) }],
	set_in_instance: () => Object.assign(new Point(), { a: new Set([1]) }),
	set_from_to_json: () => ({ toJSON: () => new Set([1]) }),
	map: () => new Map([['a', 1]]),
	weak_map: () => new WeakMap(),
	error: () => new Error('declined'),
	nested_error: () => [{ status: 'rejected', reason: new Error('declined') }],
	response: () => new Response('down', { status: 500 }),
	search_params: () => new URLSearchParams('a=1'),
	regexp: () => /a/,
	regexp_match: () => /(?<letter>a)/.exec('a'),
	typed_array: () => new Float64Array([1]),
	array_buffer: () => new ArrayBuffer(1),
	iterator: () => [1].values(),
	boxed_number: () => Object(1),
	private_fields: () => new Secret(),
	private_getter: () => new Price(),
	function: () => () => 1,
	nested_function: () => ({ a() {} }),
	symbol: () => Symbol('a'),
	nested_symbol: () => ({ a: Symbol('a') }),
	circular,
	nul: () => 'a\0b',
	nul_key: () => ({ 'a\0b': 1 }),
	lone_surrogate: () => '\ud83d',
};

const logger = { info() {}, warn() {}, error() {} };
const worker = new jobq.Worker(url, { queues: { values: 20 }, logger });

function define(name, handler) {
	const definition = jobq.defineJob(name, { queue: 'values', maxAttempts: 1 });
	worker.handle(definition, handler);
	return definition;
}

function outcome(name, received) {
	if (isDeepStrictEqual(received, VALUES[name]())) return '=';
	return JSON.stringify(received) ?? inspect(received);
}

// Reads a value before and after a replay, which must not differ.
async function acrossReplay(job, name, received) {
	const first = await job.step('first', () => outcome(name, received));
	await job.suspend('replay', { timeout: 1 });
	const replayed = outcome(name, received);
	return first === replayed ? first : JSON.stringify({ first, replayed });
}

const produce = define('produce', (name) => VALUES[name]());
const jobs = {
	payload: define('payload', (payload, job) => outcome(job.headers.name, payload)),
	step: define('step', async (name, job) =>
		acrossReplay(job, name, await job.step('value', VALUES[name])),
	),
	child: define('child', async (name, job) =>
		outcome(name, await job.run('child', produce, name)),
	),
	checkpoint: define('checkpoint', async (name, job) => {
		if (job.checkpoint === undefined) await job.saveCheckpoint(VALUES[name]());
		return acrossReplay(job, name, job.checkpoint);
	}),
	signal: define('signal', async (name, job) => outcome(name, await job.suspend('value'))),
	header: define('header', (name, job) => outcome(name, job.headers.value)),
};

async function resultOf(id) {
	const job = await jobq.waitJob(pool, await id, { timeout: 120000 });
	if (job.state !== 'completed') throw new Error(job.lastError);
	return job.result;
}

const PLACES = {
	payload: (name) => resultOf(jobs.payload.enqueue(pool, VALUES[name](), { headers: { name } })),
	step: (name) => resultOf(jobs.step.enqueue(pool, name)),
	child: (name) => resultOf(jobs.child.enqueue(pool, name)),
	result: async (name) => outcome(name, await resultOf(produce.enqueue(pool, name))),
	checkpoint: (name) => resultOf(jobs.checkpoint.enqueue(pool, name)),
	signal: async (name) => {
		const id = await jobs.signal.enqueue(pool, name);
		await jobq.signal(pool, id, 'value', VALUES[name]());
		return resultOf(id);
	},
	header: (name) =>
		resultOf(jobs.header.enqueue(pool, name, { headers: { value: VALUES[name]() } })),
};

async function report(value, place) {
	const found = await PLACES[place](value).catch((error) =>
		REFUSAL.test(error.message) ? '!' : JSON.stringify({ error: error.message }),
	);
	console.log(JSON.stringify({ value, place, outcome: found }));
}

async function main() {
	await jobq.createQueue(pool, 'values');
	const running = worker.run();
	for (const value of Object.keys(VALUES))
		await Promise.all(Object.keys(PLACES).map((place) => report(value, place)));
	await worker.stop();
	await running;
	await pool.end();
}

main();
