// Middleware: the application's code around each job and around each enqueue of this process. The
// one that was added first is the outermost.
'use strict';

const { Snooze, LeaseEnded } = require('./outcomes');

const ofJobs = [];
const ofEnqueues = [];

function add(list, middleware) {
	if (typeof middleware !== 'function') throw new TypeError('a middleware must be a function');
	list.push(middleware);
	return () => {
		if (list.includes(middleware)) list.splice(list.indexOf(middleware), 1);
	};
}

const aroundJob = (middleware) => add(ofJobs, middleware);
const aroundEnqueue = (middleware) => add(ofEnqueues, middleware);

// Runs the work inside the middleware, and ends as the work did unless a middleware throws. So none
// can turn a failure into a success, also not by leaving out an await. next() throws only the
// errors for which fails() is true.
async function inside([...list], argument, work, fails = () => true) {
	const levels = [];
	let outcome;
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
		const level = enter(depth);
		levels[depth] = level.catch(() => {});
		return level;
	}
	try {
		await next(0);
	} finally {
		for (const level of levels) await level;
	}
	if (outcome === undefined) throw new Error('a middleware has returned without calling next()');
	return outcome;
}

// To snooze, to suspend, to be cancelled and to be stopped are no failures.
function insideJobMiddleware(run, job, work, hasTx) {
	if (ofJobs.length === 0) return work();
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
	return inside(ofJobs, job, limited, fails);
}

module.exports = { aroundJob, aroundEnqueue, ofEnqueues, inside, insideJobMiddleware };
