// Limits how often a step with maxAttempts starts. The server counts the starts of all runs.

import { checkOptions } from '../db/check-options';
import { throwInvalid } from '../db/values';
import type { Lifecycle } from './lifecycle';
import { Snooze } from './outcomes';
import { enclosingScopes } from './step-scopes';

// Whether a step may start, may start for the last time, or has no start left.
export type StartStatus = 'ok' | 'last' | 'none';

interface StartStore {
	startStep(name: string, starts: number, maxAttempts: number): Promise<StartStatus>;
}

// Validates the options of job.step(), and returns maxAttempts.
export function stepMaxAttempts(options: { maxAttempts?: number | null }): number | null {
	checkOptions(options, ['maxAttempts']);
	const { maxAttempts = null } = options;
	if (maxAttempts === null || (maxAttempts >= 1 && maxAttempts === (maxAttempts | 0)))
		return maxAttempts;
	throwInvalid(maxAttempts, 'maxAttempts', 'a positive integer');
}

// A store calls this before it counts a start.
export function checkStepAttempts(run: Lifecycle, name: string, rollsBack: boolean): void {
	if (!rollsBack) return;
	run.failures.failFatally(
		`step "${name}" cannot have maxAttempts in a transactional handler, because a failure ` +
			'would roll back its count: remove the option, or use a regular handler',
	);
}

// Returns the started step with maxAttempts that the caller is in, if any.
export const enclosingLimitedStep = (run: Lifecycle) =>
	enclosingScopes(run.scopes.current).find((scope) => scope.hasOwnAttempts);

// Call this before a wait or child job. Each replay would use a start of the step around it.
export function checkOutsideLimitedStep(run: Lifecycle): void {
	const scope = enclosingLimitedStep(run);
	if (scope === undefined) return;
	run.failures.failFatally(
		`step "${scope.step}" has maxAttempts, so it cannot wait, start child jobs or continue ` +
			'as new: do that outside the step',
	);
}

// The starts that one step has made in this run.
export class StepAttempts {
	#starts = 0;
	#report;
	#run;

	constructor(run: Lifecycle, store: StartStore, name: string, maxAttempts: number) {
		this.#run = run;
		this.#report = (starts: number) => store.startStep(name, starts, maxAttempts);
	}

	// Counts the start of the current step, unless it has none left. Throws if it must not start.
	async start(): Promise<StartStatus> {
		this.#run.scopes.current!.hasOwnAttempts = true;
		const status = await this.#report(this.#starts + 1);
		if (status !== 'none') this.#starts++;
		try {
			this.#run.throwIfStopped();
		} catch (error) {
			if (status !== 'none') await this.#giveBack();
			throw error;
		}
		return status;
	}

	async onError(error: unknown): Promise<void> {
		if (error instanceof Snooze) await this.#giveBack();
	}

	// If this fails, the start stays counted, which is the safe side.
	async #giveBack(): Promise<void> {
		await this.#report(--this.#starts).catch(() => {});
	}
}
