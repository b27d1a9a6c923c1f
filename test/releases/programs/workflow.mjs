// Enqueues the orders named on the command line, and runs a worker. See ../README.md.
import { Buffer } from 'node:buffer';
import console from 'node:console';
import process from 'node:process';

import * as jobq from 'jobq-client';
import pg from 'pg';

const make = jobq.defineJob('make', { queue: 'node' });
const fulfill = jobq.defineJob('fulfill', { queue: 'node' });
const copy = jobq.defineJob('copy', { queue: 'node_copy' });

function effect(order, name) {
	console.log('effect:', order, name);
	return `${order} ${name}`;
}

const url = process.env.DATABASE_URL;
const worker = new jobq.Worker(url, { queues: { node: 10, node_copy: 2 } });

worker.handle(make, async (part, job) => {
	if (part.order === part.name) await job.suspend('stock', { timeout: '1 day' });
	return effect(part.order, part.name);
});

worker.handle(fulfill, async (order, job) => {
	const part = (name) => ({ order, name });

	const reservation = await job.step('reserve', () => effect(order, 'reserve'));
	if (!job.checkpoint) await job.saveCheckpoint(effect(order, 'import'));
	await job.suspend('pause', { timeout: '10 ms' });
	const item = await job.run('item', make, part('item'));
	const boxes = await job.runMany('boxes', make, [part('box'), part('lid')]);
	const label = await job.step('label', () => job.run('print', make, part('label')));
	const payment = await job.suspend('paid', { timeout: '1 day' });
	const address = await job.suspend('address', { timeout: '1 day' });
	if (process.env.WAREHOUSE === 'closed') throw new jobq.Discard('the warehouse is closed');
	const shipment = await job.step('ship', () => effect(order, 'ship'));
	return [reservation, job.checkpoint, item, ...boxes, label, shipment, payment, address];
});

worker.handle(copy, async ({ place }, job) => {
	async function copyRows() {
		for (let row = job.checkpoint ?? 0; row < 4; row++) {
			if (row === 2 && process.env.WAREHOUSE === 'closed') throw new jobq.RetryIn('1 day');
			effect(place, row);
			await job.saveCheckpoint(row + 1);
		}
	}

	const [date, bytes] = await job.step('values', () => [new Date(5), Buffer.from('ab')]);
	await (place === 'step' ? job.step('rows', copyRows) : copyRows());
	return [new Date(date).getTime(), Buffer.from(bytes).toString()];
});

const db = new pg.Pool({ connectionString: url });
for (const order of process.argv.slice(2)) {
	if (order.startsWith('copy in ')) await copy.enqueue(db, { place: order.slice(8) });
	else await fulfill.enqueue(db, order);
}
await db.end();

await worker.runUntilSignal();
