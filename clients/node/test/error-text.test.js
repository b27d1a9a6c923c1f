// The first line of a stored error identifies its root cause.

'use strict';

const assert = require('node:assert/strict');
const { once } = require('node:events');
const { createServer } = require('node:net');
const { test } = require('node:test');
const {
	serializeError,
	deserializeError,
} = require('../dist/worker/subprocess/error-serialization');
const { failureMessage } = require('../dist/job/final-failures');
const { errorText } = require('../dist/job/error-text');
const { addHints } = require('../dist/db/hints');

const firstLine = (error) => errorText(error).split('\n')[0];

test("a fetch error's summary includes its cause, even from a child process", async () => {
	const server = createServer().listen(0, '127.0.0.1');
	await once(server, 'listening');
	const address = `127.0.0.1:${server.address().port}`;
	await once(server.close(), 'close');
	const error = await fetch(`http://${address}`).catch((thrown) => thrown);
	const expected = `TypeError: fetch failed; caused by Error: connect ECONNREFUSED ${address}`;
	assert.equal(firstLine(error), expected);
	assert.equal(firstLine(deserializeError(serializeError(error))), expected);
});

test('error summaries handle AggregateError, circular causes and plain-object causes', () => {
	const all = new AggregateError([new Error('a', { cause: 'no route' }), new Error('b')]);
	assert.equal(firstLine(all), 'AggregateError; caused by no route');
	const cycle = new Error('outer');
	cycle.cause = new Error('inner', { cause: cycle });
	assert.equal(firstLine(cycle), 'Error: outer; caused by Error: inner');
	const plain = new Error('invalid', { cause: { message: 'too long', value: 'Ada' } });
	assert.equal(firstLine(plain), 'Error: invalid; caused by too long');
});

test('an error is kept along with those of its `await using` cleanups', async () => {
	const resource = (name) => ({ [Symbol.asyncDispose]: () => Promise.reject(new Error(name)) });
	const error = await (async () => {
		await using stack = new AsyncDisposableStack();
		stack.use(resource('close failed'));
		stack.use(resource('flush failed'));
		throw new Error('card declined');
	})().catch((thrown) => thrown);
	for (const copy of [error, deserializeError(serializeError(error))]) {
		assert.match(firstLine(copy), /caused by Error: card declined$/);
		for (const name of ['flush', 'close'])
			assert.match(errorText(copy), RegExp(`${name} failed`));
	}
	assert.match(failureMessage(error), /^card declined;.*flush failed;.*close failed$/);
});

test("a database error's detail and hint are not repeated", () => {
	const error = Object.assign(new Error('failed'), { detail: 'Too big.', hint: 'Shrink it.' });
	assert.match(errorText(error), /detail: Too big\.\n +hint: Shrink it\./);
	addHints(error);
	assert.match(errorText(error), /\nDETAIL: Too big\.\nHINT: Shrink it\./);
	assert.doesNotMatch(errorText(error), /detail:|hint:/);
});
