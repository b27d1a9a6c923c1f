// Checks that applications build without warnings, and shut down gracefully on SIGTERM while a job
// is running. run.sh runs this file in a directory with the dependencies installed. The PG*
// environment variables select the server.
'use strict';

const test = require('node:test');
const assert = require('node:assert/strict');
const { execFileSync, spawn, spawnSync } = require('child_process');
const { once } = require('events');
const fs = require('fs');
const net = require('net');
const path = require('path');
const { setTimeout: sleep } = require('timers/promises');
const esbuild = require('esbuild');
const { Pool } = require('pg');
const { getJob } = require('jobq-client');
const { sendMail } = require('./mail');

const pool = new Pool({ allowExitOnIdle: true });
const env = { ...process.env, NEXT_TELEMETRY_DISABLED: '1', NEXT_MANUAL_SIG_HANDLE: 'true' };

const NEST = 'doc/frameworks/nestjs.md';
const NEXT = 'doc/frameworks/nextjs.md';

// Returns the page's code block that contains the text.
function example(page, text) {
	const options = { cwd: process.env.JOBQ_SRC, encoding: 'utf8' };
	return execFileSync('bash', ['test/lib/blocks.sh', page, `text=${text}`], options);
}

// Saves the page's examples that have these file names in their opening comments.
function save(page, ...files) {
	for (const file of files) {
		fs.mkdirSync(path.dirname(file), { recursive: true });
		fs.writeFileSync(file, example(page, `// ${file}`));
	}
}

// Runs one of the manual's esbuild commands, which must not warn.
function runEsbuild(command) {
	const build = spawnSync('sh', ['-c', command], { encoding: 'utf8' });
	assert.equal(build.status, 0, build.stderr);
	assert.doesNotMatch(build.stderr, /\[WARNING\]/);
}

async function until(what, check) {
	for (const end = Date.now() + 120000; !(await check()); await sleep(20)) {
		assert.ok(Date.now() < end, what());
	}
}

// Starts a program, waits for the `ready` text in its output, and enqueues two jobs. The first job
// snoozes. The second must complete on its first attempt despite a SIGTERM.
async function deploy(t, args, enqueue = (mail) => sendMail.enqueue(pool, mail), ready = '') {
	const program = spawn(process.execPath, args, { env });
	t.after(() => program.kill('SIGKILL'));
	let output = '';
	for (const pipe of [program.stdout, program.stderr]) pipe.on('data', (s) => (output += s));
	const wait = (check) => until(() => `timed out; program output: ${output}`, check);
	await wait(() => output.includes(ready));
	const ids = [await enqueue({ to: 'later' }), await enqueue({ to: 'ada' })];
	const handler = () => Number(/delivering in process (\d+)\./.exec(output)?.[1]);
	await wait(handler);
	assert.deepEqual((await getJob(pool, ids[1])).payload, { sealed: { to: 'ada' } });
	// Signal the handler's child process too, as a service manager would.
	for (const pid of new Set([program.pid, handler()])) process.kill(pid, 'SIGTERM');
	await wait(() => program.exitCode !== null || program.signalCode !== null);
	const jobs = await Promise.all(ids.map((id) => getJob(pool, id)));
	assert.deepEqual(
		jobs.map((job) => `${job.state} ${job.attempt} ${job.result}`),
		['delayed 0 null', 'completed 1 ada'],
		output,
	);
}

async function bundle(entry, outfile, options) {
	const all = { entryPoints: [entry], outfile, bundle: true, platform: 'node', ...options };
	assert.deepEqual((await esbuild.build(all)).warnings, []);
	return outfile;
}

async function freePort() {
	const server = net.createServer().listen(0, '127.0.0.1');
	await once(server, 'listening');
	const { port } = server.address();
	await once(server.close(), 'close');
	return port;
}

// Checks that the page's relative URLs work after any redirects, and only for an administrator.
async function checkDashboard(port) {
	const url = `http://127.0.0.1:${port}/admin/jobs`;
	const headers = { Cookie: 'role=admin', 'Jobq-Token': 'none', Origin: new URL(url).origin };
	assert.equal((await fetch(url)).status, 403);
	for (const start of [url, `${url}/`]) {
		const page = await fetch(start, { headers });
		assert.match(await page.text(), /<html data-mounted/);
		const request = (name, more) => fetch(new URL(name, page.url), { headers, ...more });
		assert.match(await (await request('app.js')).text(), /import/);
		const me = await request('api/me', { method: 'POST', body: '{}' });
		assert.deepEqual((await me.json()).user, { name: 'ada@example.org', access: 'write' });
	}
}

// These bundles are written outside the application, so they can't fall back on its node_modules.
test('a worker runs from a minified esbuild CommonJS bundle', async (t) => {
	await deploy(t, [await bundle('single.js', '../single.cjs', { minify: true })]);
});

test('a worker runs from an esbuild ES module bundle', async (t) => {
	const command = example('doc/operations/deploying-workers.md', 'npx esbuild');
	runEsbuild(command.replace('worker.js', 'single.js').replace('worker.mjs', '../single.mjs'));
	await deploy(t, ['../single.mjs']);
});

test('the standalone worker for a Next.js app runs from an esbuild bundle', async (t) => {
	save(NEXT, 'worker.mjs');
	fs.writeFileSync('.env.local', '');
	const commands = example(NEXT, 'npx esbuild').replaceAll('worker.cjs', '../worker.cjs');
	const [build, run] = commands.split('\n');
	runEsbuild(build);
	await deploy(t, run.split(' ').slice(1));
});

test('NestJS waits for running jobs before it closes pools', async (t) => {
	save(NEST, 'jobs.service.ts');
	const tsconfigRaw = { compilerOptions: { experimentalDecorators: true } };
	await deploy(t, [await bundle('nest.ts', 'nest.cjs', { packages: 'external', tsconfigRaw })]);
});

test('a NestJS app serves the dashboard', async (t) => {
	save(NEST, 'jobs.service.ts', 'main.ts');
	const tsconfigRaw = { compilerOptions: { experimentalDecorators: true } };
	const main = await bundle('main.ts', 'main.cjs', { packages: 'external', tsconfigRaw });
	const PORT = await freePort();
	const program = spawn(process.execPath, [main], { env: { ...env, PORT, HOST: '127.0.0.1' } });
	t.after(() => program.kill('SIGKILL'));
	const responds = () => fetch(`http://127.0.0.1:${PORT}/`).catch(() => false);
	await until(() => 'timed out waiting for NestJS to start', responds);
	await checkDashboard(PORT);
});

test('a Next.js app serves the dashboard and runs an in-process worker', async (t) => {
	save(NEXT, 'worker.mjs', 'instrumentation.js');
	save(NEXT, 'app/mail/route.js', 'app/admin/jobs/[[...path]]/route.js');
	const next = require.resolve('next/dist/bin/next');
	const config = { outputFileTracingRoot: __dirname, experimental: { cpus: 1 } };
	fs.writeFileSync('package.json', '{}');
	fs.writeFileSync('next.config.js', `module.exports = ${JSON.stringify(config)};`);
	const build = spawnSync(process.execPath, [next, 'build'], { env, encoding: 'utf8' });
	const output = build.stdout + build.stderr;
	assert.equal(build.status, 0, output);
	assert.doesNotMatch(output, /warn|error/i);

	const port = await freePort();
	const post = async (mail) => {
		await checkDashboard(port);
		const request = { method: 'POST', body: JSON.stringify(mail) };
		return (await (await fetch(`http://127.0.0.1:${port}/mail`, request)).json()).id;
	};
	await deploy(t, [next, 'start', '-H', '127.0.0.1', '-p', port], post, 'Ready');
});
