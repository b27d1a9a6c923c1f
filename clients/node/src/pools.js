// Tracks the pools of transactional handlers. Each running job holds one connection.
'use strict';

// The number of connections of a pool of pg. It is unknown for a function that runs a transaction.
const sizeOf = (tx) => tx?.options?.max;

// Takes pairs of a handler's tx and its queue. Returns [size, queues] for each pool of known size.
function poolsOf(uses) {
	const queuesOf = new Map();
	for (const [tx, queue] of uses) {
		if (sizeOf(tx)) queuesOf.set(tx, new Set(queuesOf.get(tx)).add(queue));
	}
	return [...queuesOf].map(([pool, queues]) => [sizeOf(pool), [...queues]]);
}

// Takes pairs of a handler's tx and the Slots of its queue.
function warnOfSmallPools(uses, log) {
	for (const [size, queues] of poolsOf(uses)) {
		const slots = queues.reduce((sum, { limit }) => sum + limit, 0);
		if (slots <= size) continue;
		const names = queues.map(({ name }) => `"${name}"`).join(', ');
		log.write(
			'warn',
			`the jobs of ${names} have ${slots} slots, but the pool of their transactions has ` +
				`${size} connections, so they can wait for each other: raise max of the pool, or ` +
				'run fewer jobs at a time',
		);
	}
}

module.exports = { poolsOf, warnOfSmallPools };
