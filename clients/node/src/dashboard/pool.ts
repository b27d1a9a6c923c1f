// Runs the dashboard's transactions on the application's pool, at most two at a time.

import type { Pool, PoolClient } from 'pg';

const MAX_CONNECTIONS = 2;
// Applies separately to acquiring a connection and to running the transaction.
const TIMEOUT_MS = 10_000;

// Bypasses the application's type parsers.
const textTypeParsers = { getTypeParser: () => String };

// Runs a statement whose columns are text, and returns its first row, or [] if there is none.
export type Query = (text: string, ...values: string[]) => Promise<string[]>;

export function withTimeout<T>(work: Promise<T>, ms: number, error: Error): Promise<T> {
	return new Promise((resolve, reject) => {
		const timer = setTimeout(reject, ms, error);
		work.finally(() => clearTimeout(timer)).then(resolve, reject);
	});
}

/** @internal */
export class DashboardPool {
	#pool: Pool;
	#slotsInUse = 0;
	#waiters = new Set<() => void>();

	constructor(pool: unknown) {
		this.#pool = pool as Pool;
		if (typeof this.#pool?.totalCount !== 'number') {
			throw new TypeError(
				"the dashboard needs a pg pool, such as new pg.Pool().on('error', console.error)",
			);
		}
	}

	// Runs the callback in a transaction, and commits unless it throws.
	async transaction<T>(work: (query: Query) => Promise<T>): Promise<T> {
		const client = await this.#connect();
		const query: Query = async (text, ...values) =>
			(
				await client.query<string[]>({
					text,
					values,
					types: textTypeParsers,
					rowMode: 'array',
				})
			).rows[0] ?? [];
		let reusable = false;
		const run = async () => {
			try {
				await query('BEGIN ISOLATION LEVEL READ COMMITTED');
				const result = await work(query);
				await query('COMMIT');
				reusable = true;
				return result;
			} catch (error) {
				reusable = await query('ROLLBACK').then(
					() => true,
					() => false,
				);
				throw error;
			}
		};
		// Without a listener, a lost connection would crash the process. We can ignore the event,
		// because the query fails too.
		const ignore = () => {};
		client.on('error', ignore);
		try {
			return await withTimeout(run(), TIMEOUT_MS, new Error('the database did not respond'));
		} finally {
			client.off('error', ignore);
			client.release(!reusable);
			this.#freeSlot();
		}
	}

	// Waits for a free slot, and then checks out a client. pg cannot cancel pool.connect(), so if
	// we time out, the slot stays in use until that call settles.
	async #connect(): Promise<PoolClient> {
		const { promise: slot, resolve: start } = Promise.withResolvers<void>();
		const connecting = slot.then(() => this.#pool.connect());
		if (this.#slotsInUse < MAX_CONNECTIONS) {
			this.#slotsInUse++;
			start();
		} else {
			this.#waiters.add(start);
		}
		try {
			return await withTimeout(
				connecting,
				TIMEOUT_MS,
				new Error('timed out waiting for a connection'),
			);
		} catch (error) {
			const free = () => this.#freeSlot();
			if (!this.#waiters.delete(start)) {
				connecting.then((client) => client.release()).then(free, free);
			}
			throw error;
		}
	}

	#freeSlot(): void {
		const [next] = this.#waiters;
		if (this.#waiters.delete(next)) next();
		else this.#slotsInUse--;
	}
}
