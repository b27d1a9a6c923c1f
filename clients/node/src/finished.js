// A job completes only if its work has ended. But a handler can return before that.
'use strict';

const { isGeneratorObject } = require('util').types;

const isPromise = (value) => typeof value?.then === 'function';

// Takes what a handler has returned, and returns its result or a promise of it. It waits for an
// array of promises, as from items.map(async ..), and refuses a generator.
function finished(value) {
	if (typeof value !== 'object' || value === null) return value;
	if (isPromise(value)) return Promise.resolve(value).then(finished);
	if (Array.isArray(value) && value.some(isPromise)) {
		// After a failure, the next attempt must not begin beside the rest of this one.
		return Promise.allSettled(value).then(() => Promise.all(value));
	}
	if (isGeneratorObject(value)) {
		throw new TypeError('the handler has returned a generator, whose code has not run');
	}
	return value;
}

module.exports = { finished };
