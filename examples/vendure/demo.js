// Starts the shop, and uses its Admin API to index products while a worker is killed.
'use strict';

const assert = require('assert/strict');
const { spawn } = require('child_process');
const { once } = require('events');
const { setTimeout: sleep } = require('timers/promises');
const { bootstrap } = require('@vendure/core');
const { Client } = require('pg');
const config = require('./config');

const PRODUCTS = ['teapot', 'kettle', 'mug'];
const PATIENCE = 5 * 60_000;

let endpoint;
let token = '';

// Sends a GraphQL operation with one field, and returns that field's value.
async function admin(query) {
	const response = await fetch(endpoint, {
		method: 'POST',
		headers: { 'content-type': 'application/json', authorization: `Bearer ${token}` },
		body: JSON.stringify({ query }),
	});
	token = response.headers.get('vendure-auth-token') ?? token;
	const { data, errors } = await response.json();
	if (errors) throw new Error(`${query}: ${errors[0].message}`);
	return Object.values(data)[0];
}

const mutate = (field) => admin(`mutation { ${field} }`);
const count = async (field) => (await admin(`{ ${field} { totalItems } }`)).totalItems;
const countJobs = (filter) => count(`jobs(options: { filter: { ${filter} } })`);
const countIndexed = () => count('search(input: {})');
const stateOf = async (job) => (await admin(`{ job(jobId: "${job.id}") { state } }`)).state;

async function until(what, check) {
	const deadline = Date.now() + PATIENCE;
	while (!(await check())) {
		assert.ok(Date.now() < deadline, `timed out waiting until ${what}`);
		await sleep(500);
	}
	console.log(`ok - ${what}`);
}

function startWorker() {
	const worker = spawn(process.execPath, [require.resolve('./worker')], { stdio: 'inherit' });
	process.on('exit', () => worker.kill('SIGKILL'));
	return worker;
}

async function stopWorker(worker, signal) {
	worker.kill(signal);
	await once(worker, 'exit');
}

async function createProducts() {
	const zone = await mutate('createZone(input: { name: "World" }) { id }');
	await mutate(`updateChannel(input: { id: 1, defaultTaxZoneId: ${zone.id} }) { __typename }`);
	await mutate('createTaxCategory(input: { name: "Standard", isDefault: true }) { id }');
	for (const name of PRODUCTS) {
		const product = await mutate(`createProduct(input: {
			translations: [{ languageCode: en, name: "${name}", slug: "${name}", description: "" }]
		}) { id }`);
		await mutate(`createProductVariants(input: [{
			productId: ${product.id}, sku: "${name}", price: 1000,
			translations: [{ languageCode: en, name: "${name}" }]
		}]) { id }`);
	}
}

// Returns the interrupted job. A table lock keeps it from finishing before the kill.
async function killDuringReindex(worker) {
	const db = new Client();
	await db.connect();
	await db.query('BEGIN; TRUNCATE search_index_item');
	const job = await mutate('reindex { id }');
	await until('a reindex is running', async () => (await stateOf(job)) === 'RUNNING');
	await stopWorker(worker, 'SIGKILL');
	await db.query('COMMIT');
	await db.end();
	return job;
}

async function main() {
	const app = await bootstrap(config);
	endpoint = `${await app.getUrl()}/admin-api`;
	const { identifier, password } = config.authOptions.superadminCredentials;
	await mutate(`login(username: "${identifier}", password: "${password}") { __typename }`);

	const unwanted = await mutate('reindex { id }');
	const pending = 'jobs(options: { take: 1, filter: { state: { eq: "PENDING" } } })';
	assert.deepEqual((await admin(`{ ${pending} { items { id } } }`)).items, [unwanted]);
	assert.equal(await countJobs('state: { eq: "RETRYING" }'), 0);
	await mutate(`cancelJob(jobId: "${unwanted.id}") { id }`);
	await until('a job is cancelled', async () => (await stateOf(unwanted)) === 'CANCELLED');

	const first = startWorker();
	await createProducts();
	const allIndexed = async () => (await countIndexed()) === PRODUCTS.length;
	await until('the search finds the new products', allIndexed);
	await until('no job is left', async () => (await countJobs('isSettled: { eq: false }')) === 0);

	const job = await killDuringReindex(first);
	await until('kill -9 has left the index empty', async () => (await countIndexed()) === 0);
	const second = startWorker();
	await until('a new worker completes the job', async () => (await stateOf(job)) === 'COMPLETED');
	await until('the search finds the products again', allIndexed);
	await stopWorker(second, 'SIGTERM');

	assert.equal(await countJobs('state: { eq: "FAILED" }'), 0);
	const completed = await countJobs('state: { eq: "COMPLETED" }');
	assert.equal(await mutate('removeSettledJobs'), completed + 1);
	console.log(`ok - ${completed} completed jobs and the cancelled one are removed`);
	await app.close();
}

main().catch((error) => {
	console.error(error);
	process.exit(1);
});
