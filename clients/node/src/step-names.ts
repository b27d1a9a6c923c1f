// Builds the names under which the server stores a job's steps and waits.
//
// Names must be the same on every run, even though completed steps are skipped. Anything nested in
// a step is therefore prefixed with that step's name, as in "round 1/vote".

import { AsyncLocalStorage } from 'async_hooks';
import { resolveResult } from './resolve-result';
import type { Job } from './job';
import { unserializableValue } from './step-result';
import type { Awaitable } from './types';
import { checkFunction, textParam } from './values';

// The steps and waits that have returned a result in this run of a job.
interface UsedNames {
	steps: Set<string>;
	waits: Set<string>;
}

const runningStep = new AsyncLocalStorage<{ job: Job; step: string }>();
const usedNamesByJob = new WeakMap<Job, UsedNames>();

function getUsedNames(job: Job): UsedNames {
	if (!usedNamesByJob.has(job)) usedNamesByJob.set(job, { steps: new Set(), waits: new Set() });
	return usedNamesByJob.get(job)!;
}

function qualifyName(job: Job, name: string): string {
	const running = runningStep.getStore();
	return running?.job === job ? `${running.step}/${name}` : name;
}

export function checkStepArguments(name: string, run: unknown): void {
	textParam(name, 'the step name');
	checkFunction(run, `the second argument of step "${name}"`);
}

// Returns the result of the function of a step.
export function runStep(job: Job, step: string, run: () => unknown): Promise<unknown> {
	return runningStep.run({ job, step }, async () => resolveResult(run(), unserializableValue));
}

// Returns the result of step(), which gets the full name. Throws if the job has had a result under
// this name in this run: the second step would get that result, and never do its work.
export async function withUniqueStepName<T>(
	job: Job,
	localName: string,
	step: (name: string) => Promise<T>,
): Promise<T> {
	const { steps } = getUsedNames(job);
	const name = qualifyName(job, localName);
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
export async function withNextWaitName<T>(
	job: Job,
	localName: string,
	wait: (name: string) => Awaitable<T>,
): Promise<T> {
	const { waits } = getUsedNames(job);
	const baseName = qualifyName(job, localName);
	let name = baseName;
	for (let number = 2; waits.has(name); number++) name = `${baseName}#${number}`;
	const result = await wait(name);
	waits.add(name);
	return result;
}
