// Classifies the errors of a batch of operations, to decide whether and how to retry it.

// An error from a worker connection. Only the server's errors have a severity.
export interface QueryError extends Error {
	code?: string;
	severity?: string;
	disconnected?: boolean; // the connection was lost or had to be closed
}

// The server can't accept writes right now. Retry the same batch after a backoff.
export const UNAVAILABLE = 'unavailable';
// Another transaction has locked one of the jobs. Postpone that job.
export const LOCKED = 'locked';
// A deadlock, statement timeout or resource limit, possibly caused by one job or by the batch size.
// A retry may succeed, but must not hold up the other jobs.
export const TRANSIENT = 'transient';
// The server will always reject one of the operations. This is the default, so that an unforeseen
// error cannot block the worker.
export const REJECTED = 'rejected';

export type ErrorClass = typeof UNAVAILABLE | typeof LOCKED | typeof TRANSIENT | typeof REJECTED;

export function classifyError({ disconnected, code = '' }: QueryError): ErrorClass {
	if (disconnected) return UNAVAILABLE;
	if (code === '55P03') return LOCKED;
	if (/^(40|53200|53400|57014)/.test(code)) return TRANSIENT;
	return /^(53|57|58)/.test(code) ? UNAVAILABLE : REJECTED;
}
