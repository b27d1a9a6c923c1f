// Tracks the pools of transactional handlers. Each running job holds one connection.

import type { TransactionSource } from './handlers';
import type { Log } from './log';
import type { Slots } from './slots';

// A handler's tx option, and the queue that the handler serves.
export type PoolUse<Queue> = [tx: TransactionSource | undefined, queue: Queue];

// The number of connections of a pool of pg. It is unknown for a function that runs a transaction.
const sizeOf = (tx: unknown) => (tx as { options?: { max?: number } })?.options?.max ?? 0;

// Returns the queues that share each pool of known size.
export function poolsOf<Queue>(uses: PoolUse<Queue>[]): [size: number, queues: Queue[]][] {
	const queuesOf = new Map<unknown, Set<Queue>>();
	for (const [tx, queue] of uses) {
		if (sizeOf(tx)) queuesOf.set(tx, new Set(queuesOf.get(tx)).add(queue));
	}
	return [...queuesOf].map(([pool, queues]) => [sizeOf(pool), [...queues]]);
}

export function warnOfSmallPools(uses: PoolUse<Slots>[], log: Log): void {
	for (const [size, queues] of poolsOf(uses)) {
		const slots = queues.reduce((sum, { limit }) => sum + limit, 0);
		if (slots <= size) continue;
		const names = queues.map(({ name }) => `"${name}"`).join(', ');
		log.write(
			'warn',
			`the worker has ${slots} slots for ${names}, but the handlers' pool has only ${size} ` +
				'connections, so jobs may have to wait for one: lower the concurrency, or ' +
				"increase the pool's max",
		);
	}
}
