// Builds the names under which the server stores a job's steps and waits.
//
// Names must be the same on every run, even though completed steps are skipped. Anything nested in
// a step is therefore prefixed with that step's name, as in "round 1/vote".

import { AsyncLocalStorage } from 'async_hooks';
import { finished } from './finished';
import type { Job } from './job';
import { unserializable } from './step-result';
import type { Awaitable } from './types';
import { checkFunction, text } from './values';

// The steps and waits that have returned a result in this run of a job.
interface UsedNames {
	steps: Set<string>;
	waits: Set<string>;
}

const runningStep = new AsyncLocalStorage<{ job: Job; step: string }>();
const usedBy = new WeakMap<Job, UsedNames>();

function used(job: Job): UsedNames {
	if (!usedBy.has(job)) usedBy.set(job, { steps: new Set(), waits: new Set() });
	return usedBy.get(job)!;
}

function fullName(job: Job, name: string): string {
	const running = runningStep.getStore();
	return running?.job === job ? `${running.step}/${name}` : name;
}

export function checkStep(name: string, run: unknown): void {
	text(name, 'the step name');
	checkFunction(run, `the second argument of step "${name}"`);
}

// Returns the result of the function of a step.
export function runStep(job: Job, step: string, run: () => unknown): Promise<unknown> {
	return runningStep.run({ job, step }, async () => finished(run(), unserializable));
}

// Returns the result of step(), which gets the full name. Throws if the job has had a result under
// this name in this run: the second step would get that result, and never do its work.
export async function onceByName<T>(
	job: Job,
	given: string,
	step: (name: string) => Promise<T>,
): Promise<T> {
	const { steps } = used(job);
	const name = fullName(job, given);
	const check = () => {
		if (!steps.has(name)) return;
		throw new Error(
			`step name "${name}" is used twice: step names must be unique, so in a loop, include ` +
				'the index',
		);
	};
	check();
	const result = await step(name);
	check(); // the other one may have run at the same time
	steps.add(name);
	return result;
}

// Returns the result of wait(), which gets the full name. The waits of a name are numbered, so that
// each one gets another signal: "vote", "vote#2".
export async function nextWait<T>(
	job: Job,
	given: string,
	wait: (name: string) => Awaitable<T>,
): Promise<T> {
	const { waits } = used(job);
	const first = fullName(job, given);
	let name = first;
	for (let number = 2; waits.has(name); number++) name = `${first}#${number}`;
	const result = await wait(name);
	waits.add(name);
	return result;
}
