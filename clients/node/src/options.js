// The options of calls, and how they become named arguments of SQL functions.
'use strict';

const { arrayText } = require('./database');
const { stringify } = require('./json');
const { interval } = require('./outcomes');

const time = (value) => (value instanceof Date ? value.toISOString() : value);

// Each option has the name of the SQL argument, its type, and how a value becomes text.
const ENQUEUE = {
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
	headers: ['headers', 'jsonb', stringify],
	onConflict: ['on_conflict', 'text', String],
	uniqueUntil: ['unique_until', 'text', String],
	uniqueFor: ['unique_for', 'interval', interval],
	maxDelay: ['max_delay', 'interval', interval],
	after: ['after', 'bigint[]', arrayText],
	afterDead: ['after_dead', 'text', String],
	batch: ['batch', 'bigint', String],
	cost: ['cost', 'int', String],
	costs: ['costs', 'int[]', arrayText],
	groupLease: ['group_lease', 'interval', interval],
};

const SCHEDULE = {
	name: ['name', 'text', String],
	timezone: ['timezone', 'text', String],
	missed: ['missed', 'text', String],
	overlap: ['overlap', 'text', String],
	priority: ENQUEUE.priority,
	maxAttempts: ENQUEUE.maxAttempts,
	groupKey: ENQUEUE.groupKey,
	timeout: ENQUEUE.timeout,
	expiresIn: ENQUEUE.expiresIn,
	headers: ENQUEUE.headers,
	cost: ENQUEUE.cost,
	jitter: ['jitter', 'interval', interval],
	enabled: ['enabled', 'boolean', String],
	onConflict: ENQUEUE.onConflict,
};

const QUEUE = {
	maxAttempts: ENQUEUE.maxAttempts,
	lease: ['lease', 'interval', interval],
	timeout: ENQUEUE.timeout,
	backoff: ['backoff', 'text', String],
	backoffBase: ['backoff_base', 'interval', interval],
	backoffCap: ['backoff_cap', 'interval', interval],
	concurrency: ['concurrency', 'int', String],
	groupConcurrency: ['group_concurrency', 'int', String],
	rateLimit: ['rate_limit', 'int', String],
	rateInterval: ['rate_interval', 'interval', interval],
	rateBurst: ['rate_burst', 'int', String],
	keepCompleted: ['keep_completed', 'interval', interval],
	keepDead: ['keep_dead', 'interval', interval],
	deadLetterQueue: ['dead_letter_queue', 'text', String],
	maxPayloadBytes: ['max_payload_bytes', 'int', String],
	onDead: ['on_dead', 'text', String],
	onConflict: ENQUEUE.onConflict,
};

// Throws if there is an option in the object. known lists the right names.
function refuseUnknown(options, known) {
	const [option] = Object.keys(options);
	if (option !== undefined) throw new TypeError(`unknown option "${option}"; known are ${known}`);
}

// Returns the options that are given, each as [the name of the SQL argument, its type, its text].
function argumentsOf(options, known) {
	const given = Object.entries(options).filter(([, value]) => value != null);
	return given.map(([option, value]) => {
		if (!Object.hasOwn(known, option)) {
			refuseUnknown({ [option]: value }, Object.keys(known).join(', '));
		}
		const [name, type, toText] = known[option];
		return [name, type, toText(value)];
	});
}

// Appends the options that are given to the arguments of a call, as "name => $n".
function callWith(args, values, options, known) {
	let call = args;
	for (const [name, type, text] of argumentsOf(options, known)) {
		values.push(text);
		call += `, ${name} => $${values.length}::text::${type}`;
	}
	return call;
}

// Returns the options that are given as members of an element of jobq.spawn().
function asChild(options) {
	return Object.fromEntries(argumentsOf(options, ENQUEUE).map(([name, , text]) => [name, text]));
}

module.exports = { ENQUEUE, SCHEDULE, QUEUE, asChild, callWith, refuseUnknown };
