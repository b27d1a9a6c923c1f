// Builds the names under which the server stores a job's steps and waits.
//
// Names must be the same on every run, even though completed steps are skipped. Anything nested in
// a step is therefore prefixed with that step's name, as in "round 1/vote".
'use strict';

const { AsyncLocalStorage } = require('async_hooks');
const { finished } = require('./finished');
const { unserializable } = require('./step-result');

const runningStep = new AsyncLocalStorage();
const usedBy = new WeakMap(); // by job: the steps and waits that have given this run a result

function used(job) {
	if (!usedBy.has(job)) usedBy.set(job, { steps: new Set(), waits: new Set() });
	return usedBy.get(job);
}

function fullName(job, name) {
	const running = runningStep.getStore();
	return running?.job === job ? `${running.step}/${name}` : name;
}

// Returns the result of the function of a step.
function runStep(job, step, run) {
	return runningStep.run({ job, step }, async () => finished(run(), unserializable));
}

// Returns the result of step(), which gets the full name. Throws if the job has had a result under
// this name in this run: the second step would get that result, and never do its work.
async function onceByName(job, given, step) {
	const { steps } = used(job);
	const name = fullName(job, given);
	const check = () => {
		if (!steps.has(name)) return;
		throw new Error(`the step "${name}" is used twice: in a loop, put a number into its name`);
	};
	check();
	const result = await step(name);
	check(); // the other one may have run at the same time
	steps.add(name);
	return result;
}

// Returns the result of wait(), which gets the full name. The waits of a name are numbered, so that
// each one gets another signal: "vote", "vote#2".
async function nextWait(job, given, wait) {
	const { waits } = used(job);
	const first = fullName(job, given);
	let name = first;
	for (let number = 2; waits.has(name); number++) name = `${first}#${number}`;
	const result = await wait(name);
	waits.add(name);
	return result;
}

module.exports = { runStep, onceByName, nextWait };
