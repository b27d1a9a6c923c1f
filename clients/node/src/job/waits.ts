// Enforces the rules for suspending a job, in workers, child processes and perform().

import { setImmediate as nextTurn } from 'timers/promises';
import { checkOptions } from '../db/check-options';
import type { SqlValue } from '../db/database';
import type { Awaitable, Interval } from '../db/types';
import {
	throwInvalid,
	textParam,
	intervalParam,
	timestampParam,
	arrayConverter,
} from '../db/values';
import type { Job } from './job';
import { withNextWaitName } from './step-names';

export interface SuspendOptions {
	timeout?: Interval;
	runAt?: Date | string;
	anyOf?: readonly string[];
}

// Internally, every wait lists its signal names.
export type WaitOptions = SuspendOptions & { anyOf: readonly string[] };

// The arguments of jobq.suspend(), as text.
export interface SuspendArguments {
	name: string;
	timeout: SqlValue;
	runAt: SqlValue;
	anyOf: SqlValue;
}

export interface Signal {
	name: string;
	payload: unknown;
}

const activeWaits = new WeakMap<Job, { error?: TypeError }>(); // each job's wait in progress

export function signalName(name: unknown): string {
	if (Array.isArray(name))
		throwInvalid(
			name,
			'the signal name',
			'a string (to wait for one of several signals, use anyOf)',
		);
	return textParam(name, 'the signal name');
}

// Validates the arguments of job.suspend(), and converts them to text.
export function suspendArguments(name: string, options: SuspendOptions = {}): SuspendArguments {
	checkOptions(options, ['timeout', 'runAt', 'anyOf']);
	const { timeout = null, runAt = null, anyOf = null } = options;
	return {
		name: signalName(name),
		timeout: timeout === null ? null : intervalParam(timeout, 'timeout'),
		runAt: runAt === null ? null : timestampParam(runAt, 'runAt'),
		anyOf: anyOf === null ? null : arrayConverter(textParam)(anyOf, 'anyOf'),
	};
}

// Calls wait(), but throws if the job starts two waits concurrently. The first wait would suspend
// the job, and nothing would wake it for the second.
export async function withExclusiveWait<T>(job: Job, wait: () => Promise<T>): Promise<T> {
	const other = activeWaits.get(job);
	if (other) {
		other.error ??= new TypeError(
			'a job can only wait for one thing at a time: use suspend(name, { anyOf }) to wait ' +
				'for one of several signals, or runMany() to wait for several child jobs',
		);
		throw other.error;
	}
	const current: { error?: TypeError } = {};
	activeWaits.set(job, current);
	try {
		// Yield to detect a concurrent wait now. Once the job is suspended, it is too late to fail
		// the attempt.
		await nextTurn();
		if (current.error) throw current.error;
		return await wait();
	} finally {
		activeWaits.delete(job);
	}
}

// Implements job.suspend(). sendWait() receives the qualified wait name and the options, with anyOf
// always set. It returns the signal, or null on timeout.
export async function suspend(
	job: Job,
	name: string,
	options: SuspendOptions = {},
	sendWait: (name: string, options: WaitOptions) => Awaitable<Signal | null>,
): Promise<unknown> {
	const signal = suspendArguments(name, options).name;
	const anyOf = options.anyOf ?? [signal];
	const wait = (fullName: string) => sendWait(fullName, { ...options, anyOf });
	const received = await withExclusiveWait(job, () => withNextWaitName(job, signal, wait));
	return received === null || options.anyOf ? received : received.payload;
}
