// The names of the steps that a run of a job has finished. A second step with such a name would get
// the result of the first one, and the work that it stands for would never be done.
'use strict';

const namesOf = new WeakMap(); // by job

// Returns the result of step(). Throws if the job has had a result under this name in this run.
async function onceByName(job, name, step) {
	if (!namesOf.has(job)) namesOf.set(job, new Set());
	const names = namesOf.get(job);
	const check = () => {
		if (!names.has(name)) return;
		throw new Error(`the step "${name}" is used twice: in a loop, put a number into its name`);
	};
	check();
	const result = await step();
	check(); // the other one may have run at the same time
	names.add(name);
	return result;
}

module.exports = { onceByName };
