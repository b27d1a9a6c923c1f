// Implements job.run() and job.runMany() for workers, child processes and perform().
'use strict';

const { ChildFailed, LeaseEnded } = require('./outcomes');
const { onceByName } = require('./step-names');
const { onlyWait } = require('./waits');

// These symbols are global, because a job and a definition can come from two copies of the library.
//
// The method of a definition that calls send(jobs) with the argument of jobq.spawn(), inside the
// middleware.
const AS_CHILDREN = Symbol.for('jobq.asChildren');
// The methods of a job that say whether it has a step, and that spawn children and wait for them.
const HAS_STEP = Symbol.for('jobq.hasStep');
const AWAIT = Symbol.for('jobq.await');

// Returns the results of children that have ended, or throws ChildFailed.
function resultsOf(definition, children) {
	if (children.some(({ state }) => state !== 'completed')) {
		throw new ChildFailed(definition.name, children);
	}
	return children.map(({ result }) => result);
}

function checkChildren(definition, payloads) {
	if (!definition?.[AS_CHILDREN]) throw new TypeError('a child needs a job from defineJob()');
	if (!Array.isArray(payloads)) throw new TypeError('runMany needs an array: await it');
}

async function runMany(job, step, definition, payloads, options = {}) {
	checkChildren(definition, payloads);
	const wait = (full) =>
		onlyWait(job, () => runChildren(job, full, definition, payloads, options));
	return resultsOf(definition, await onceByName(job, step, wait));
}

async function runChildren(job, step, definition, payloads, options) {
	const send = (jobs) => job[AWAIT](step, jobs, definition.queue);
	if (await job[HAS_STEP](step)) return send('[]');
	if (payloads.length === 0) return [];
	// To be suspended is no failure of the statement that the middleware is around.
	const answer = await definition[AS_CHILDREN](payloads, options, (jobs) => {
		const sent = send(jobs);
		return sent.then(
			() => ({ sent }),
			(error) => (error instanceof LeaseEnded ? { sent } : sent),
		);
	});
	return answer.sent;
}

module.exports = { AS_CHILDREN, HAS_STEP, AWAIT, runMany, resultsOf, checkChildren };
