// Enforces the rules for suspending a job, in workers, child processes and perform().
'use strict';

const { setImmediate: nextTurn } = require('timers/promises');
const { nextWait } = require('./step-names');
const { refuse, refuseUnknown, text, interval, time, arrayOf } = require('./values');

const waitOf = new WeakMap(); // by job, while it has one

function signalName(name) {
	if (Array.isArray(name)) refuse(name, 'the name', 'a string (several go into anyOf)');
	return text(name, 'the name of a signal');
}

// Returns the columns of a suspend operation.
function suspendArguments(name, options = {}) {
	if (typeof options !== 'object') refuse(options, 'the options of suspend', 'an object');
	const { timeout = null, runAt = null, anyOf = null, ...unknown } = options;
	refuseUnknown(unknown, 'timeout, runAt, anyOf');
	return {
		name: signalName(name),
		timeout: timeout === null ? null : interval(timeout, 'timeout'),
		runAt: runAt === null ? null : time(runAt, 'runAt'),
		anyOf: anyOf === null ? null : arrayOf(text)(anyOf, 'anyOf'),
	};
}

// Returns the result of wait(). Throws if the job has another wait at the same time, because the
// first one would end the handler, and nothing would wake the job for the second.
async function onlyWait(job, wait) {
	if (waitOf.has(job)) {
		waitOf.get(job).error ??= new TypeError(
			'a job can wait for one thing at a time: use suspend(name, { anyOf }) for the first ' +
				'of several signals, and runMany for several children',
		);
		throw waitOf.get(job).error;
	}
	const own = { error: null };
	waitOf.set(job, own);
	try {
		await nextTurn(); // once the job is suspended, no error can fail its attempt
		if (own.error) throw own.error;
		return await wait();
	} finally {
		waitOf.delete(job);
	}
}

// Does job.suspend(). ask() gets the name of the wait and options with anyOf. It returns
// { name, payload } of the signal, or null at the timeout.
async function suspend(job, name, options = {}, ask) {
	const signal = suspendArguments(name, options).name;
	const anyOf = options.anyOf ?? [signal];
	const wait = (full) => ask(full, { ...options, anyOf });
	const sent = await onlyWait(job, () => nextWait(job, signal, wait));
	return sent === null || options.anyOf ? sent : sent.payload;
}

module.exports = { signalName, suspendArguments, onlyWait, suspend };
