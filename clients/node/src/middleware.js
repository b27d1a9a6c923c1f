// Middleware: the application's code around a job or an enqueue. The first of a list is the
// outermost.
'use strict';

const { Snooze, LeaseEnded } = require('./outcomes');
const { refuse } = require('./values');

// Returns a copy of the list that an option has.
function middlewareOf(list = [], option) {
	if (Array.isArray(list) && list.every((one) => typeof one === 'function')) return [...list];
	return refuse(list, option, 'an array of functions');
}

// Runs the work inside the middleware, and ends as the work did unless a middleware throws. So none
// can turn a failure into a success, also not by leaving out an await. next() throws only the
// errors for which fails() is true.
async function inside(list, argument, work, fails = () => true) {
	const levels = [];
	let outcome;
	let ended = false;
	let thrown; // by the innermost level that has failed, even if an outer one has caught it
	const enter = async (depth) => {
		if (depth < list.length) {
			await list[depth](argument, () => next(depth + 1));
			return;
		}
		outcome = (async () => work())();
		await outcome.catch((error) => {
			if (fails(error)) throw error;
		});
	};
	function next(depth) {
		if (depth in levels) throw new Error('a middleware has called next() twice');
		// The caller has got an error and may try again, so the work must not happen after all.
		if (ended) return Promise.resolve();
		const level = enter(depth);
		levels[depth] = level.catch((error) => {
			thrown ??= error;
		});
		return level;
	}
	try {
		await next(0);
	} finally {
		for (const level of levels) await level;
		ended = true;
	}
	if (outcome !== undefined) return outcome;
	throw thrown ?? new Error('a middleware has returned without calling next()');
}

// To snooze, to suspend, to be cancelled and to be stopped are no failures.
function insideJobMiddleware(list, run, job, work, hasTx) {
	if (list.length === 0) return work();
	const fails = (error) =>
		run.reason === 'timeout' ||
		!(run.reason !== null || error instanceof Snooze || error instanceof LeaseEnded);
	// After a timeout, the attempt has failed however the handler ends.
	const throwIfTimedOut = (options) => {
		if (run.reason === 'timeout') throw new Error(`${job.name} has timed out`, options);
	};
	const limited = async () => {
		let value;
		try {
			value = await work();
		} catch (cause) {
			throwIfTimedOut({ cause });
			throw cause;
		}
		if (!hasTx) throwIfTimedOut(); // a transaction that has committed has completed the job
		return value;
	};
	return inside(list, job, limited, fails);
}

module.exports = { middlewareOf, inside, insideJobMiddleware };
