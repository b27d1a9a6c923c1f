// Records what has gone wrong in one run, and picks the error to report for it.

import { failureOf } from './final-failures';
import { ChildFailed, StepFailed, WorkflowError, isRefusal } from './outcomes';
import { enclosingScopes, type Scope } from './step-scopes';

// A step or wait whose error is not final, and therefore fails the attempt.
interface FailedCall {
	step: string | null; // null for a wait
	error: unknown;
	caller: Scope | null;
	mayRepeat: boolean; // whether the handler can retry it in this run
}

const encloses = (step: Scope, scope: Scope | null) => enclosingScopes(scope).includes(step);

// Explains why a job is retried although its handler caught the error.
function caughtErrorHint({ step }: FailedCall): string {
	if (step === null) return 'An error from a wait fails the attempt even if it is caught.';
	return (
		`Step "${step}" is retried even though the handler tried to go on, because a handler can ` +
		"only act on a step's final failure. To give up at once, throw Discard in the step, or " +
		'catch the error inside the step.'
	);
}

export class Failures {
	fatalError: WorkflowError | null = null; // marks the job dead, whatever the handler does
	failedFinally = false; // the handler has thrown a failure that a retry would not change
	errorHint: string | null = null; // shown with the handler's error
	failedStep: string | null = null; // the step that threw it, unless its failure is saved
	#calls: FailedCall[] | null = null; // null if there are none

	// The handler's transaction is being retried.
	restart(): void {
		this.#calls = this.errorHint = this.failedStep = null;
		this.failedFinally = false;
	}

	// Marks the job dead for a mistake in its code, even if the handler catches the error.
	failFatally(message: string): never {
		throw (this.fatalError ??= new WorkflowError(message));
	}

	get hasFailedCalls(): boolean {
		return this.#calls !== null;
	}

	hasFailedCallIn(step: Scope): boolean {
		return this.#calls?.some(({ caller }) => encloses(step, caller)) ?? false;
	}

	onStepError(scope: Scope, error: unknown): void {
		if (scope.interrupted || isRefusal(error) || error instanceof ChildFailed) return;
		// This error replaces those of the nested calls.
		this.#forget(({ caller }) => encloses(scope, caller));
		if (error instanceof StepFailed) return;
		const { step, parent: caller, hasNestedCalls } = scope;
		(this.#calls ??= []).push({ step, error, caller, mayRepeat: !hasNestedCalls });
	}

	onWaitError(caller: Scope | null, error: unknown): void {
		if (isRefusal(error)) return;
		(this.#calls ??= []).push({ step: null, error, caller, mayRepeat: false });
	}

	// Forgets a step's error if the handler may retry it at once, and returns whether it may.
	retryStep(name: string): boolean {
		return this.#forget(({ step, mayRepeat }) => step === name && mayRepeat);
	}

	// Returns whether any call has matched.
	#forget(matches: (call: FailedCall) => boolean): boolean {
		if (!this.#calls?.some(matches)) return false;
		const others = this.#calls.filter((call) => !matches(call));
		this.#calls = others.length > 0 ? others : null;
		return true;
	}

	// Returns the error to report for a handler that has thrown this one.
	errorToReport(thrown: unknown, wasInterrupted: boolean): unknown {
		if (this.fatalError) return this.fatalError;
		const own = this.#calls?.find(({ error }) => error === thrown);
		this.failedStep = own?.step ?? null;
		// A handler that was kept from going on, perhaps from undoing its work, must be retried.
		if (!this.#calls || !(wasInterrupted || failureOf(thrown)?.isHandled))
			return this.originalError(thrown);
		if (own) return thrown;
		const [first] = this.#calls;
		this.errorHint = caughtErrorHint(first);
		this.failedStep = first.step;
		const failure = failureOf(first.error);
		if (failure) failure.isFinal = false;
		return first.error;
	}

	// The lines that end the job's error text.
	get notes(): string[] {
		const { errorHint, failedStep } = this;
		return [
			errorHint && `Hint: ${errorHint}`,
			failedStep && `Failed step: ${failedStep}`,
		].filter((line) => line !== null);
	}

	// Undoes the replacement of an error by StepFailed, now that nothing can act on it.
	originalError(thrown: unknown): unknown {
		const failure = failureOf(thrown);
		if (!failure?.isFinal) return thrown;
		this.failedFinally = true;
		if (!failure.isHandled) {
			this.errorHint = failure.hint ?? null;
			this.failedStep = failure.step ?? this.failedStep;
		}
		return failure.original;
	}
}
