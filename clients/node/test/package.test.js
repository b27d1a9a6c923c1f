// Tests the packed npm package: the CLI, ES module imports, bundling and type declarations.
'use strict';

const test = require('node:test');
const assert = require('node:assert/strict');
const fs = require('fs');
const { createRequire } = require('module');
const os = require('os');
const path = require('path');
const execFile = require('util').promisify(require('child_process').execFile);
const esbuild = require('esbuild');
const ts = require('typescript/sync');
const jobq = require('..');
const { JobRun } = require('../dist/worker/claimed-job');
const { createJob } = require('../dist/worker/job-store');
const { url, sql, queue, verify } = require('./support');

const root = path.join(__dirname, '..');
// The esbuild option that README.md gives.
const BANNER = `--banner:js="import { createRequire } from 'module'; const require = createRequire(import.meta.url);"`;

async function install(t) {
	const dir = fs.mkdtempSync(path.join(os.tmpdir(), 'jobq-package-'));
	t.after(() => fs.rmSync(dir, { recursive: true }));
	const home = path.join(dir, 'node_modules', 'jobq-client');
	fs.mkdirSync(home, { recursive: true });
	// Skip the prepack build, because other tests are using dist/.
	const pack = ['pack', '--silent', '--ignore-scripts', root];
	const { stdout } = await execFile('npm', pack, { cwd: dir });
	await execFile('tar', ['-xf', stdout.trim(), '--strip-components=1', '-C', home], { cwd: dir });
	const pg = path.dirname(require.resolve('pg/package.json'));
	fs.symlinkSync(pg, path.join(dir, 'node_modules', 'pg'));
	return dir;
}

function startCompiler(t) {
	const compiler = new ts.API();
	t.after(() => compiler.close());
	return compiler;
}

test('the packed library works from the CLI and in an ES module bundle', async (t) => {
	const dir = await install(t);
	const name = await queue(t);
	const options = { cwd: dir, env: { ...process.env, DATABASE_URL: url }, timeout: 60000 };
	const node = (...args) => execFile(process.execPath, args, options);
	const write = (file, text) => fs.writeFileSync(path.join(dir, file), text);
	await sql("SELECT jobq.enqueue_many($1, '[1, 2, 3, 4]', name => 'print')", [name]);
	write(
		'jobs.mjs',
		`import { defineJob } from 'jobq-client';
		setInterval(() => {}, 1000);
		const print = defineJob('print', { queue: '${name}' });
		export default (worker) => worker.handle(print, (n) => console.log(n));`,
	);
	const command = path.join('node_modules', 'jobq-client', require('../package.json').bin.jobq);
	assert.equal((await node(command, 'jobs.mjs', '--max-jobs', '2')).stdout, '1\n2\n');
	const small = ['--max-memory', '1MB', '--heartbeat-interval', '0.5', '--queue', `${name}=1`];
	assert.equal((await node(command, 'jobs.mjs', ...small)).stdout, '3\n');
	await assert.rejects(node(command, 'jobs.mjs', '--max-jobs', 'x'), { code: 2 });

	write(
		'main.mjs',
		`import { Worker } from 'jobq-client';
		import register from './jobs.mjs';
		const options = { queues: { '${name}': 1 }, untilEmpty: true };
		await register(new Worker(process.env.DATABASE_URL, options)).run();
		process.exit(0);`,
	);
	await esbuild.build({
		entryPoints: [path.join(dir, 'main.mjs')],
		outfile: path.join(dir, 'bundle.mjs'),
		bundle: true,
		format: 'esm',
		platform: 'node',
		banner: { js: /--banner:js="(.*)"/.exec(BANNER)[1] },
	});
	fs.rmSync(path.join(dir, 'node_modules'), { recursive: true });
	assert.equal((await node('bundle.mjs')).stdout, '4\n');
	await verify();
});

test('the CLI loads middleware and bulk handlers, and sets concurrency by pool size', async (t) => {
	const dir = await install(t);
	const name = await queue(t);
	await sql("SELECT jobq.enqueue($1, '1', name => 'slots')", [name]);
	fs.writeFileSync(
		path.join(dir, 'jobs.js'),
		`const define = (name) => require('jobq-client').defineJob(name, { queue: '${name}' });
		const tx = new (require('pg').Pool)({ connectionString: '${url}', max: 3 });
		const SLOTS = "SELECT slots FROM jobq.workers WHERE worker = 'pooled'";
		module.exports = (worker) => worker
			.handleMany(define('many'), { size: 1, wait: 0 }, () => {})
			.handle(define('slots'), { tx }, async (_, job, db) => {
				console.log(String((await db.query(SLOTS)).rows[0].slots));
			});
		module.exports.aroundJob = [(job, next) => (console.log(job.name), next())];`,
	);
	fs.writeFileSync(
		path.join(dir, 'more.mjs'),
		"export { aroundJob } from './jobs.js'; export default () => {};",
	);
	const command = ['node_modules/jobq-client/dist/cli.js', 'jobs.js', 'more.mjs'];
	const args = [...command, '--until-empty', '--name', 'pooled'];
	const options = { cwd: dir, env: { ...process.env, DATABASE_URL: url }, timeout: 60000 };
	assert.equal((await execFile(process.execPath, args, options)).stdout, 'slots\n3\n');
});

test('two copies of the library interoperate, even if one is minified', async (t) => {
	const dir = await install(t);
	const outfile = path.join(dir, 'copy.js');
	const options = { bundle: true, minify: true, platform: 'node', external: ['pg'] };
	await esbuild.build({ entryPoints: [require.resolve('..')], outfile, ...options });
	const copy = require(outfile);
	class Later extends copy.Snooze {}
	assert.deepEqual(
		[jobq.Snooze, jobq.Discard, Later].map((kind) =>
			[new copy.Snooze(1), new Later(1), null].map((error) => error instanceof kind),
		),
		[
			[true, true, false],
			[false, false, false],
			[false, true, false],
		],
	);

	const db = { query: sql };
	const seal = (jobs, next) => (jobs.forEach((job) => (job.payload = [job.payload])), next());
	const unseal = (job, next) => (([job.payload] = job.payload), next());
	const sealed = { queue: await queue(t), aroundEnqueue: [seal], aroundJob: [unseal] };
	const [parent, child] = ['parent', 'child'].map((name) => copy.defineJob(name, sealed));
	new jobq.Worker(url, { queues: { [sealed.queue]: 1 } })
		.handle(parent, (n, job) => job.run('one', child, n))
		.handle(child, (n) => {
			if (n === 1) throw new copy.Snooze('1 h');
			if (n === 2) throw new copy.Discard('no');
			return n;
		});
	const ids = [...(await child.enqueueMany(db, [1, 2])), await parent.enqueue(db, 3)];
	await jobq.runAll(url, [parent, child]);
	const jobs = await Promise.all(ids.map((id) => jobq.getJob(db, id)));
	assert.deepEqual(
		jobs.map((job) => `${job.state} ${job.attempt} ${job.result}`),
		['delayed 0 null', 'dead 1 null', 'completed 1 3'],
	);
	await assert.rejects(parent.perform(2), jobq.ChildFailed);
});

test('a default import works after TypeScript has compiled it to CommonJS', async (t) => {
	const file = path.join(await install(t), 'main.js');
	const source = "import jobq from 'jobq-client'; export const { Worker } = jobq;";
	const compilerOptions = { module: ts.ModuleKind.CommonJS };
	fs.writeFileSync(
		file,
		startCompiler(t).transpileModule(source, { compilerOptions }).outputText,
	);
	assert.equal(typeof require(file).Worker, 'function');
});

test('only the entry point and package.json can be imported', async (t) => {
	const load = createRequire(path.join(await install(t), 'main.js'));
	assert.equal(typeof load('jobq-client').Worker, 'function');
	assert.equal(load('jobq-client/package.json').name, 'jobq-client');
	assert.throws(() => load('jobq-client/dist/db/json.js'), {
		code: 'ERR_PACKAGE_PATH_NOT_EXPORTED',
	});
});

test('the type declarations compile without @types/pg or @types/node', async (t) => {
	const file = path.join(await install(t), 'main.mts');
	fs.writeFileSync(file, "export * from 'jobq-client';");
	const tsc = path.join(root, 'node_modules', '.bin', 'tsc');
	const args = ['--strict', '--noEmit', '--module', 'nodenext', '--skipDefaultLibCheck', file];
	await execFile(tsc, args, { cwd: path.dirname(file) });
});

test('a dashboard rejects invalid arguments when it is mounted', () => {
	const { Client, Pool } = require('pg');
	const authorize = () => null;
	for (const mount of [jobq.dashboard, jobq.dashboardFetch]) {
		assert.throws(() => mount(new Pool()), /authorize/);
		assert.throws(() => mount(new Client(), { authorize }), /needs a pg pool/);
		assert.throws(() => mount(new Pool(), { authorize, hidePayload: true }), /"hidePayloads"/);
		assert.throws(() => mount(new Pool(), { authorize, hidePayloads: 'no' }), /a boolean/);
	}
});

test('public objects and option lists match their declarations', async (t) => {
	const file = path.join(root, 'dist', 'index.d.ts');
	const program = startCompiler(t).createProgram([file], { types: [], lib: ['lib.es5.d.ts'] });
	const checker = program.getProject().checker;
	const module = checker.getSymbolAtLocation(program.getSourceFile(file));
	const exported = checker.getExportsOfModule(module);
	const names = (symbols) => symbols.map((symbol) => symbol.name).sort();
	const declared = (name) => {
		const symbol = checker.getAliasedSymbol(exported.find((one) => one.name === name));
		return names(checker.getPropertiesOfType(checker.getDeclaredTypeOfSymbol(symbol)));
	};
	const members = (object) =>
		[...Object.keys(object), ...Object.getOwnPropertyNames(Object.getPrototypeOf(object))]
			.filter((name) => !['constructor', 'parse', 'backoff', 'aroundJob'].includes(name))
			.sort();
	// The error for an unknown option lists the known ones.
	const known = async (call) => {
		const error = await (async () => call({ nonsense: 1 }))().catch((thrown) => thrown);
		return error.message.split('Valid options: ')[1].split(', ').sort();
	};

	const job = jobq.defineJob('any', { queue: 'any' });
	assert.deepEqual(declared('Definition'), members(job));
	const run = new JobRun(['1', '1', 'any', {}, 1, 1, 1, null, { queue: 'any' }], 0);
	assert.deepEqual(declared('Job'), members(createJob(run, null, { definition: {} })));
	const db = { query: () => [{ value: '{}' }] };
	for (const [name, call] of Object.entries({
		DefineOptions: (options) => jobq.defineJob('any', options),
		WorkerOptions: (options) => new jobq.Worker(url, options),
		ScheduleOptions: (options) => job.schedule(db, '', {}, options),
		ListJobsOptions: (options) => jobq.listJobsPage(db, 'any', options),
		PurgeOptions: (options) => jobq.purgeQueue(db, 'any', options),
		RetryDeadJobsOptions: (options) => jobq.retryDeadJobs(db, 'any', options),
		QueueOptions: (options) => jobq.createQueue(db, 'any', options),
	})) {
		assert.deepEqual(declared(name), await known(call));
	}
	assert.deepEqual(
		[...new Set([...declared('EnqueueOptions'), ...declared('EnqueueManyOptions')])].sort(),
		await known((options) => job.enqueue(db, {}, options)),
	);
});
