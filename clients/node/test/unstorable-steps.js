// The handler for steps.test.js. It has its own file so that it can also run in a child process.
'use strict';

const { serveHandler } = require('..');

const circular = { close() {} };
circular.self = circular;

const RESULTS = {
	circular,
	caught: circular,
	function: () => {},
	generator: { stream: (async function* () {})() },
	getter: {
		get body() {
			throw new Error('already consumed');
		},
	},
	toJSON: new (class {
		toJSON() {
			throw new Error('no JSON');
		}
	})(),
	surrogate: '\ud800',
};

async function handler(kind, job) {
	try {
		await job.step('charge', () => RESULTS[kind]);
	} catch (error) {
		if (kind !== 'caught') throw error;
	}
}

serveHandler(handler);

module.exports = { KINDS: Object.keys(RESULTS), handler };
