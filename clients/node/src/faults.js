// Classifies the errors of a batch of operations, to decide whether and how to retry it.
'use strict';

// The server can take no writes for now. Retry the same batch after a backoff.
const UNAVAILABLE = 'unavailable';
// Another transaction has locked one of the jobs. Postpone that job.
const LOCKED = 'locked';
// A deadlock, a statement timeout or a resource limit, for which one job or the size of the batch
// may be responsible. A later try can succeed, but must not hold up the other jobs.
const INTERRUPTED = 'interrupted';
// The server will always reject one of the operations. This is the default, so that an unforeseen
// error cannot block the worker.
const REJECTED = 'rejected';

function faultOf(error) {
	// PL/Proxy's own errors mean that a router cannot reach a shard.
	if (error.disconnected || /^PL\/Proxy/.test(error.message)) return UNAVAILABLE;
	if (error.code === '55P03') return LOCKED;
	if (/^(40|53200|53400|57014)/.test(error.code)) return INTERRUPTED;
	return /^(53|57|58)/.test(error.code) ? UNAVAILABLE : REJECTED;
}

module.exports = { faultOf, UNAVAILABLE, LOCKED, INTERRUPTED, REJECTED };
