// Runs a handler without a database.
'use strict';

const { resultsOf, checkChildren } = require('./children');
const { finished } = require('./finished');
const json = require('./json');
const { lineText, checkCost } = require('./notes');
const { describeJob } = require('./options');
const { runStep, onceByName } = require('./step-names');
const { storeStep } = require('./step-result');
const { refuse, refuseUnknown } = require('./values');
const { onlyWait, suspend } = require('./waits');

function missingTx() {
	throw new TypeError('this handler needs a transaction: call perform(payload, { tx })');
}

class TestJob {
	#steps;
	#signals;
	#unread;
	#tx;

	constructor(
		definition,
		{
			attempt = 1,
			maxAttempts = 25,
			priority = 1000,
			enqueuedAt = new Date(),
			headers = null,
			steps = {},
			signals = {},
			signal = new AbortController().signal,
			tx,
			...unknown
		},
	) {
		refuseUnknown(
			unknown,
			'attempt, maxAttempts, priority, enqueuedAt, headers, steps, signals, signal, tx',
		);
		if (typeof signal?.aborted !== 'boolean') {
			refuse(signal, 'signal', 'an AbortSignal (payloads for suspend go into signals)');
		}
		Object.assign(this, {
			id: '1',
			token: '1',
			name: definition.name,
			queue: definition.queue,
			attempt,
			maxAttempts,
			priority,
			enqueuedAt,
			groupKey: null,
			headers,
			signal,
		});
		this.#steps = { ...steps };
		this.#signals = signals;
		this.#unread = Array.isArray(signals) ? [...signals] : Object.entries(signals);
		this.#tx = tx;
	}

	progress() {}

	log(...values) {
		lineText(values);
	}

	setCost(cost) {
		checkCost(cost);
	}

	async step(name, run) {
		return onceByName(this, name, (full) => this.#step(full, run));
	}

	async #step(name, run) {
		if (!Object.hasOwn(this.#steps, name)) {
			const result = await runStep(this, name, run);
			this.#steps[name] = await storeStep({}, name, result, () => {});
		}
		return this.#steps[name];
	}

	async suspend(name, options) {
		return suspend(this, name, options, (_, { anyOf }) => this.#signal(anyOf));
	}

	// The signals have come in the order in which they were given.
	#signal(anyOf) {
		const position = this.#unread.findIndex(([name]) => anyOf.includes(name));
		if (position < 0) return null;
		const [[name, payload = null]] = this.#unread.splice(position, 1);
		return { name, payload };
	}

	async run(step, child, payload, options) {
		return (await this.runMany(step, child, [payload], options))[0];
	}

	async runMany(step, child, payloads, options = {}) {
		checkChildren(child, payloads);
		describeJob(options); // this checks them
		const wait = () => this.#runChildren(child, payloads);
		return resultsOf(child, await onceByName(this, step, () => onlyWait(this, wait)));
	}

	// Performs the children one after the other, with one attempt.
	async #runChildren(child, payloads) {
		handlerOf(child);
		const options = { signals: this.#signals, tx: this.#tx };
		const children = [];
		for (const payload of payloads) {
			const end = await perform(child, payload, options).then(
				(value) => ({ result: json.parse(json.stringify(value ?? null)) }),
				(error) => ({ state: 'dead', error: String(error) }),
			);
			children.push({ id: '0', state: 'completed', result: null, error: null, ...end });
		}
		return children;
	}
}

// The handler that a worker of the application has given to the definition.
function handlerOf(definition) {
	if (definition.handler) return definition.handler;
	throw new Error(
		`"${definition.name}" has no handler yet: ` +
			'call worker.handle() in the test, on a Worker that need not run',
	);
}

async function perform(definition, payload, options = {}) {
	const handler = handlerOf(definition);
	const sent = json.parse(json.storable(json.payloadText(definition, payload), 'payload'));
	const value = definition.parse ? definition.parse(sent) : sent;
	const tx = options.tx ?? (handler.tx && new Proxy(missingTx, { get: missingTx }));
	return finished(handler.run(value, new TestJob(definition, options), tx));
}

module.exports = { perform, handlerOf };
