// Runs the sharding page's Node.js code, which is in page.mjs. ../app.py describes the commands.
import console from 'node:console';
import process from 'node:process';
import { createInterface } from 'node:readline';
import * as page from './page.mjs';

async function pay(account, cents) {
	const pool = process.env.COORDINATOR_URL
		? await page.poolForTenant(Number(account))
		: page.poolForKey(account);
	return page.recordPayment(pool, Number(account), Number(cents));
}

async function state(id) {
	return (await page.lookUpJob(id))?.state ?? 'unknown';
}

// A pg pool cannot take a URL with several hosts, as the workers can.
if (process.env.PROXY_URL) page.pools[0].options.connectionString = process.env.PROXY_URL;

if (process.argv[2] === 'worker') {
	await page.runWorkers();
	process.exit();
}
createInterface({ input: process.stdin }).on('line', (line) => {
	const [tag, command, ...args] = line.split(' ');
	({ pay, state })[command](...args).then(
		(result) => console.log(tag, 'ok', result),
		(error) => console.log(tag, 'error', JSON.stringify(error.message)),
	);
});
