// Tracks the running steps of one run, and whose code is calling: a step's, middleware's or the
// handler's own.

import { AsyncLocalStorage } from 'async_hooks';

// Whose code is running: a step's, or with a null step, that of middleware or an abort listener.
// The handler's own code has no scope, so that jobs without steps or middleware don't pay for one.
export interface Scope {
	owner: StepScopes;
	step: string | null;
	parent: Scope | null;
	usedSignal: boolean;
	interrupted: boolean; // see interruptCaller(); also set once the step has finished
	isHeld?: boolean; // the step cannot finish before the run is aborted; see holdStep()
	hasOwnAttempts?: boolean; // the step has maxAttempts
	hasNestedCalls: boolean; // if so, only a replay can repeat the step, since it skips those calls
}

const currentScope = new AsyncLocalStorage<Scope | null>();

// Returns the scope and those around it, innermost first.
export function enclosingScopes(scope: Scope | null): Scope[] {
	return scope === null ? [] : [scope, ...enclosingScopes(scope.parent)];
}

export class StepScopes {
	handlerUsedSignal = false; // the handler has read job.signal outside any step
	handlerInterrupted = false; // see interruptCaller()
	#running: Set<Scope> | null = null; // includes checkpoints that are being saved

	get current(): Scope | null {
		const scope = currentScope.getStore();
		return scope?.owner === this ? scope : null;
	}

	// The name of the innermost step whose function is running the caller.
	get currentStep(): string | null {
		return this.current?.step ?? null;
	}

	get hasRunningSteps() {
		return Boolean(this.#running?.size);
	}

	// Returns the running steps that do not enclose this scope.
	stepsOutside(scope: Scope | null): Scope[] {
		const enclosing = enclosingScopes(scope);
		return [...(this.#running ?? [])].filter((step) => !enclosing.includes(step));
	}

	#newScope(step: string | null, parent: Scope | null): Scope {
		const flags = { usedSignal: false, interrupted: false, hasNestedCalls: false };
		return { owner: this, step, parent, ...flags };
	}

	// Calls work() in a new step's scope, which counts as running until it is passed to finish().
	start<T>(step: string, work: (scope: Scope) => T): T {
		const scope = this.#newScope(step, this.current);
		(this.#running ??= new Set()).add(scope);
		return currentScope.run(scope, work, scope);
	}

	finish(scope: Scope): void {
		scope.interrupted = true;
		this.#running?.delete(scope);
	}

	// Runs middleware or abort listeners, whose use of the signal is not the handler's.
	outsideHandler<T>(work: () => T): T {
		return currentScope.run(this.#newScope(null, null), work);
	}

	// Runs the handler from within outsideHandler(). If middleware has wrapped it in a step, it
	// stays part of that step.
	insideHandler<T>(work: () => T): T {
		return this.currentStep === null ? currentScope.run(null, work) : work();
	}

	// Records that the caller has read the abort signal.
	markSignalUsed(): void {
		const scope = this.current;
		if (scope === null) this.handlerUsedSignal = true;
		else if (scope.step !== null) scope.usedSignal = true;
	}

	get callerUsedSignal(): boolean {
		const scopes = enclosingScopes(this.current);
		return this.handlerUsedSignal || scopes.some((scope) => scope.usedSignal);
	}

	// Records that a call has thrown because the run is stopping. The code around it must not react
	// with steps of its own, such as a refund, or return as if the work had been done.
	interruptCaller(): void {
		this.handlerInterrupted = true;
		for (const scope of enclosingScopes(this.current)) scope.interrupted = true;
	}

	get callerInterrupted(): boolean {
		return this.current?.interrupted ?? this.handlerInterrupted;
	}
}
