// Tracks the pools of transactional handlers. Each running job holds one connection.

import type { WorkerLog } from '../client/logger';
import type { TransactionSource } from '../job/handlers';
import type { QueueSlots } from './slots';

// A handler's tx option, and the queue that the handler serves.
export type PoolUsage<Queue> = [tx: TransactionSource | undefined, queue: Queue];

// Returns a pg pool's maximum size, or 0 if it is unknown, as it is when tx is a function.
const poolSize = (tx: unknown) => (tx as { options?: { max?: number } })?.options?.max ?? 0;

// Returns the queues that share each pool of known size.
export function groupQueuesByPool<Queue>(
	uses: PoolUsage<Queue>[],
): [size: number, queues: Queue[]][] {
	const queuesByPool = new Map<unknown, Set<Queue>>();
	for (const [tx, queue] of uses) {
		if (poolSize(tx)) queuesByPool.getOrInsert(tx, new Set()).add(queue);
	}
	return [...queuesByPool].map(([pool, queues]) => [poolSize(pool), [...queues]]);
}

export function warnAboutSmallPools(uses: PoolUsage<QueueSlots>[], log: WorkerLog): void {
	for (const [size, queues] of groupQueuesByPool(uses)) {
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
