// The package as npm would publish it: its command, ES modules, a bundle, and its declarations.
'use strict';

const test = require('node:test');
const assert = require('node:assert/strict');
const fs = require('fs');
const os = require('os');
const path = require('path');
const execFile = require('util').promisify(require('child_process').execFile);
const esbuild = require('esbuild');
const ts = require('typescript');
const jobq = require('..');
const { Job, Run } = require('../src/job');
const { url, sql, queue, verify } = require('./support');

const root = path.join(__dirname, '..');
const readme = fs.readFileSync(path.join(root, 'README.md'), 'utf8');

async function install(t) {
	const dir = fs.mkdtempSync(path.join(os.tmpdir(), 'jobq-package-'));
	t.after(() => fs.rmSync(dir, { recursive: true }));
	const home = path.join(dir, 'node_modules', 'jobq');
	fs.mkdirSync(home, { recursive: true });
	const { stdout } = await execFile('npm', ['pack', '--silent', root], { cwd: dir });
	await execFile('tar', ['-xf', stdout.trim(), '--strip-components=1', '-C', home], { cwd: dir });
	const pg = path.dirname(require.resolve('pg/package.json'));
	fs.symlinkSync(pg, path.join(dir, 'node_modules', 'pg'));
	return dir;
}

test('the packed library has a command, and works in a bundle of ES modules', async (t) => {
	const dir = await install(t);
	const name = await queue(t);
	const options = { cwd: dir, env: { ...process.env, DATABASE_URL: url }, timeout: 60000 };
	const node = (...args) => execFile(process.execPath, args, options);
	const write = (file, text) => fs.writeFileSync(path.join(dir, file), text);
	await sql("SELECT jobq.enqueue_many($1, '[1, 2, 3, 4]', name => 'print')", [name]);
	write(
		'jobs.mjs',
		`import { defineJob } from 'jobq';
		setInterval(() => {}, 1000);
		const print = defineJob('print', { queue: '${name}' });
		export default (worker) => worker.handle(print, (n) => console.log(n));`,
	);
	const command = path.join('node_modules', 'jobq', require('../package.json').bin.jobq);
	assert.equal((await node(command, 'jobs.mjs', '--max-jobs', '2')).stdout, '1\n2\n');
	const small = ['--max-memory', '1MB', '--queue', `${name}=1`];
	assert.equal((await node(command, 'jobs.mjs', ...small)).stdout, '3\n');
	await assert.rejects(node(command, 'jobs.mjs', '--max-jobs', 'x'), { code: 2 });

	write(
		'main.mjs',
		`import { Worker } from 'jobq';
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
		banner: { js: /--banner:js="(.*)"/.exec(readme)[1] },
	});
	fs.rmSync(path.join(dir, 'node_modules'), { recursive: true });
	assert.equal((await node('bundle.mjs')).stdout, '4\n');
	await verify();
});

test('the declarations name what the code has', async () => {
	const file = path.join(root, 'index.d.ts');
	const program = ts.createProgram([file], { types: [], lib: ['lib.es5.d.ts'] });
	const checker = program.getTypeChecker();
	const module = checker.getSymbolAtLocation(program.getSourceFile(file));
	const exported = checker.getExportsOfModule(module);
	const names = (symbols) => symbols.map((symbol) => symbol.name).sort();
	const declared = (name) => {
		const symbol = exported.find((one) => one.name === name);
		return names(checker.getDeclaredTypeOfSymbol(symbol).getProperties());
	};
	const members = (object) =>
		[...Object.keys(object), ...Object.getOwnPropertyNames(Object.getPrototypeOf(object))]
			.filter((name) => name !== 'constructor' && name !== 'parse')
			.sort();
	// The error for an unknown option lists the known ones.
	const known = async (call) => {
		const error = await (async () => call({ nonsense: 1 }))().catch((thrown) => thrown);
		return error.message.split('known are ')[1].split(', ').sort();
	};

	const values = exported.filter((symbol) => symbol.flags & ts.SymbolFlags.Value);
	assert.deepEqual(names(values), Object.keys(jobq).sort());
	const job = jobq.defineJob('any', { queue: 'any' });
	const worker = new jobq.Worker(url, { queues: { any: 1 } });
	assert.deepEqual(declared('JobDefinition'), members(job));
	assert.deepEqual(declared('Worker'), members(worker));
	assert.deepEqual(declared('Health'), Object.keys(worker.health()).sort());
	const run = new Run(['1', '1', 'any', {}, 1, 1, 1, null, { queue: 'any' }], 0);
	assert.deepEqual(declared('Job'), members(new Job(run, null)));
	const db = { query: () => [{ value: '{}' }] };
	assert.deepEqual(declared('JobInfo'), Object.keys(await jobq.getJob(db, '1')).sort());
	for (const [name, call] of Object.entries({
		DefineOptions: (options) => jobq.defineJob('any', options),
		WorkerOptions: (options) => new jobq.Worker(url, options),
		ScheduleOptions: (options) => job.schedule(db, '', {}, options),
		QueueOptions: (options) => jobq.createQueue(db, 'any', options),
	})) {
		assert.deepEqual(declared(name), await known(call));
	}
	assert.deepEqual(
		[...new Set([...declared('EnqueueOptions'), ...declared('EnqueueManyOptions')])].sort(),
		await known((options) => job.enqueue(db, {}, options)),
	);
});
