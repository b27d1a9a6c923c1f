// Runs a handler without a database.
'use strict';

const { finished } = require('./finished');
const json = require('./json');

function missingTx() {
	throw new TypeError('this handler needs a transaction: call perform(payload, { tx })');
}

class TestJob {
	#steps;
	#signals;

	constructor(
		definition,
		{
			attempt = 1,
			maxAttempts = 3,
			headers = null,
			steps = {},
			signals = {},
			signal = new AbortController().signal,
		},
	) {
		Object.assign(this, {
			id: '1',
			token: '1',
			name: definition.name,
			queue: definition.queue,
			attempt,
			maxAttempts,
			groupKey: null,
			headers,
			signal,
		});
		this.#steps = { ...steps };
		this.#signals = signals;
	}

	progress() {}

	async step(name, run) {
		if (!Object.hasOwn(this.#steps, name)) {
			this.#steps[name] = json.parse(json.stringify((await finished(run())) ?? null));
		}
		return this.#steps[name];
	}

	async suspend(name) {
		return this.#signals[name] ?? null;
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
	const sent = json.parse(json.payloadText(definition, payload));
	const value = definition.parse ? definition.parse(sent) : sent;
	const tx = options.tx ?? (handler.tx && new Proxy(missingTx, { get: missingTx }));
	return finished(handler.run(value, new TestJob(definition, options), tx));
}

module.exports = { perform, handlerOf };
