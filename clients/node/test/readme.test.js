// Runs every example of the README in its order. What one example defines, the later ones can use.
// Those with a framework are run by clients/node/integration of the repository.
'use strict';

const test = require('node:test');
const assert = require('node:assert/strict');
const { spawn } = require('child_process');
const fs = require('fs');
const os = require('os');
const path = require('path');
const Sentry = require('@sentry/node');
const jobq = require('..');
const drivers = require('./drivers');
const { url, sql, until, untilJobs, freePort, verify, quiet } = require('./support');

const sections = fs
	.readFileSync(path.join(__dirname, '..', 'README.md'), 'utf8')
	.split(/^## /m)
	.slice(1);
const examples = sections.flatMap((section) =>
	[...section.matchAll(/^```js\n(.*?)^```$/gms)].map((match) => ({
		title: section.split('\n')[0],
		code: match[1],
	})),
);

const AsyncFunction = (async () => {}).constructor;
const load = (name) => (name === 'jobq' ? jobq : require(name));

// Runs the code, and adds what it has defined to the scope.
async function play(code, scope) {
	const defined = [...code.matchAll(/^const (?:(\w+)|{ (.*?) }) =/gm)].flatMap(([, one, many]) =>
		one ? [one] : many.split(', '),
	);
	const run = new AsyncFunction(
		'require',
		...Object.keys(scope),
		`{ ${code}\nreturn { ${defined.join()} }; }`,
	);
	Object.assign(scope, await run(load, ...Object.values(scope)));
}

// Writes a program into a folder that has jobq and pg, and returns its path.
function install(t, code) {
	const dir = fs.mkdtempSync(path.join(os.tmpdir(), 'jobq-readme-'));
	t.after(() => fs.rmSync(dir, { recursive: true }));
	fs.mkdirSync(path.join(dir, 'node_modules'));
	fs.symlinkSync(path.join(__dirname, '..'), path.join(dir, 'node_modules', 'jobq'));
	const pg = path.dirname(require.resolve('pg/package.json'));
	fs.symlinkSync(pg, path.join(dir, 'node_modules', 'pg'));
	fs.writeFileSync(path.join(dir, 'program.js'), code);
	return path.join(dir, 'program.js');
}

// The first example is a program, and is run as one.
async function firstProgram(file, signal) {
	const program = spawn(process.execPath, [file], {
		env: { ...process.env, DATABASE_URL: url, PGAPPNAME: 'first program' },
		stdio: ['ignore', 'pipe', 'ignore'],
	});
	const ended = new Promise((resolve) => {
		program.on('exit', resolve);
	});
	let said = '';
	program.stdout.on('data', (text) => {
		said += text;
	});
	await until('the job has run', () => said === 'a mail to ada@example.org\n');
	// As in a restart of the server, which the program must survive.
	await sql(`SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity
		WHERE application_name = 'first program'`);
	await sql(`SELECT jobq.enqueue('mail', '{"to": "bob"}', 'send_mail')`);
	await until('the next job has run', () => said.endsWith('a mail to bob\n'));
	program.kill(signal);
	assert.equal(await ended, 0);
}

test('the README', async (t) => {
	const prisma = await drivers.prisma(url);
	const pg = await drivers.pg(url);
	const pool = pg.db;
	t.after(() => Promise.all([prisma.close(), pg.close()]));
	process.env.DATABASE_URL = url;
	await sql(
		`CREATE TABLE "User" (id int PRIMARY KEY, mail text);
		CREATE TABLE "Ledger" (id int PRIMARY KEY, amount int)`,
	);
	const rest = [...examples];
	const next = (title) => {
		assert.equal(rest[0]?.title, title);
		return rest.shift().code;
	};
	const ready = async () =>
		await sql(
			`SELECT name, state, group_key FROM jobq.jobs
			WHERE state IN ('ready', 'delayed', 'pending') ORDER BY job_id`,
		);
	const empty = () =>
		sql("SELECT jobq.purge_queue(queue, '{ready,delayed,pending,dead}') FROM jobq.queues");

	const first = install(t, next('The first job'));
	for (const signal of ['SIGINT', 'SIGTERM']) await firstProgram(first, signal);
	const sendMail = jobq.defineJob('send_mail', { queue: 'mail' });
	const { defineJob, Worker } = jobq;
	const scope = {
		defineJob,
		Worker,
		assert,
		prisma: prisma.db,
		pool,
		sendMail,
		worker: new jobq.Worker(url, { queues: { mail: 2, billing: 2 }, logger: quiet }),
	};

	await play(next('Add jobs in your transaction'), scope);
	assert.deepEqual(
		[(await ready()).length, await sql('SELECT * FROM "User"')],
		[1, [{ id: 7, mail: 'ada@example.org' }]],
	);
	await play(next('Add jobs in your transaction'), scope);
	assert.deepEqual(
		(await ready()).map((job) => job.state),
		['ready', 'delayed', 'ready', 'ready'],
	);
	await play(next('Add jobs in your transaction'), scope);
	await scope.ship.enqueue(pool, { to: 'dee' });
	assert.equal((await ready()).at(-1).group_key, 'dee');
	await empty();

	await play(next('Write a handler'), scope);
	const server = `http://127.0.0.1:${await freePort()}`;
	const web = require('http')
		.createServer((_, response) => response.end())
		.listen(new URL(server).port);
	const ids = await sendMail.enqueueMany(
		pool,
		['later', 'busy', 'nobody', 'ada'].map((to) => ({ to, server })),
	);
	const running = scope.worker.run();
	await untilJobs([ids[2]], 'dead');
	await untilJobs([ids[3]], 'completed');
	await untilJobs(ids.slice(0, 2), 'delayed');
	web.close();
	assert.deepEqual(
		await sql(
			`SELECT attempt, result, last_error FROM jobq.jobs
			WHERE job_id = ANY ($1) ORDER BY job_id`,
			[ids],
		),
		[
			{ attempt: 0, result: null, last_error: null },
			{ attempt: 1, result: null, last_error: 'the server is busy' },
			{ attempt: 1, result: null, last_error: 'no such address' },
			{ attempt: 1, result: { status: 200 }, last_error: null },
		],
	);
	await empty();

	await play(next('Write a handler'), scope);
	scope.worker.handle(scope.syncContact, () => {
		throw Object.assign(new Error('unavailable'), { status: 503 });
	});
	const contact = await scope.syncContact.enqueue(pool, {});
	await untilJobs([contact], 'delayed');
	assert.deepEqual(
		await sql("SELECT run_at > now() + '8 min' AS later FROM jobq.job($1)", [contact]),
		[{ later: true }],
	);
	await empty();

	await play(next('Commit the work together with the job'), scope);
	await untilJobs([await scope.charge.enqueue(pool, { id: 1, amount: 30 })], 'completed');
	assert.deepEqual(await sql('SELECT * FROM "Ledger"'), [{ id: 1, amount: 30 }]);

	await play(next('Long jobs'), scope);
	scope.jobId = await scope.order.enqueue(pool, { number: 7 });
	await untilJobs([scope.jobId], 'suspended');
	await play(next('Long jobs'), scope);
	await untilJobs([scope.jobId], 'completed');
	assert.deepEqual((await sql('SELECT result FROM jobq.job($1)', [scope.jobId]))[0].result, {
		number: 7,
		shelf: 12,
		euro: 30,
	});
	await play(next('Long jobs'), scope);
	const offer = await scope.offer.enqueue(pool, { items: [{ item: 'tea' }, { item: 'milk' }] });
	await jobq.signal(pool, offer, 'accepted');
	await untilJobs([offer], 'completed');
	assert.deepEqual((await jobq.getJob(pool, offer)).result, [3, 4]);

	let askModel = () => new globalThis.Response('');
	scope.askModel = () => askModel();
	await play(next('Costs and cool-downs'), scope);
	const later = new Date(Date.now() + 3600000).toUTCString();
	for (const [header, delay] of [['30', /^30000 ms/], [later, /^3\d{6} ms/], [null, /^10 s/]]) {
		const headers = header ? { 'retry-after': header } : {};
		askModel = () => new globalThis.Response('', { status: 429, headers });
		await assert.rejects(scope.complete.perform('Why?'), { delay, coolDown: 'queue' });
	}
	askModel = () => new globalThis.Response('');
	scope.jobId = await scope.complete.enqueue(pool, 'Why is the sky blue?');
	const written = [];
	scope.response = { write: (text) => written.push(text) };
	await play(next('Follow the log of a job'), scope);
	assert.deepEqual([written.length, written[2]], [3, 'id: 3\ndata: light\n\n']);
	assert.deepEqual(await sql('SELECT cost FROM jobq.job($1)', [scope.jobId]), [{ cost: 230 }]);
	await play(next('Subscribe to the events of a queue'), scope);
	assert.equal(written.at(-1), `job ${scope.id} is dead: no such address`);
	await play(next('Handle many jobs at once'), scope);
	const [text, blank] = await scope.index.enqueueMany(pool, ['tea', '']);
	await untilJobs([text], 'completed');
	await untilJobs([blank], 'dead');
	await empty();
	scope.worker.stop();
	await running;

	await play(next('Order, batches and schedules'), scope);
	assert.deepEqual(
		(await ready()).map((job) => job.group_key),
		['ada', 'ada'],
	);
	await empty();
	scope.report = jobq.defineJob('report', { queue: 'billing' });
	await play(next('Order, batches and schedules'), scope);
	assert.deepEqual(
		(await ready()).map((job) => `${job.name} ${job.state}`),
		['report pending', 'send_mail ready', 'send_mail ready'],
	);
	await play(next('Order, batches and schedules'), scope);
	assert.equal(
		(await sql("SELECT job_name FROM jobq.schedules WHERE name = 'report'"))[0].job_name,
		'report',
	);
	await empty();

	await play(next('Look at jobs and queues'), scope);
	assert.equal(scope.ended.state, 'cancelled');
	await play(next('Look at jobs and queues'), scope);
	assert.deepEqual([scope.first.jobs[0].priority, scope.second.jobs[0].priority], [1, 1000]);
	await play(next('Look at jobs and queues'), scope);
	assert.deepEqual(await sql('SELECT name FROM jobq.schedules'), []);

	const events = [];
	const send = async (envelope) => events.push(envelope[1][0][1]);
	Sentry.init({
		dsn: 'http://key@127.0.0.1/1',
		defaultIntegrations: false,
		transport: () => ({ send, flush: async () => true }),
	});
	await play(next('Middleware'), scope);
	scope.reporting.handle(scope.invoice, (snoozes) => {
		throw snoozes ? new jobq.Snooze('1 h') : new jobq.Discard(`no ${scope.tenant.getStore()}`);
	});
	const [failed, snoozed] = await scope.tenant.run('shop', () =>
		scope.invoice.enqueueMany(pool, [false, true]),
	);
	const reporting = scope.reporting.run();
	await untilJobs([failed], 'dead');
	await untilJobs([snoozed], 'delayed');
	await scope.reporting.stop();
	await reporting;
	await Sentry.flush();
	assert.deepEqual(
		events.map((event) => [event.tags, event.exception.values[0].value]),
		[[{ job: 'invoice', queue: 'mail' }, 'no shop']],
	);
	const { state, headers } = await jobq.getJob(pool, failed);
	assert.deepEqual([state, headers.tenant], ['dead', 'shop']);
	await empty();

	const delivered = [];
	scope.deliver = (mail) => {
		delivered.push(mail.to);
		return { sent: mail.to };
	};
	await sendMail.enqueue(pool, { to: 'ada' });
	const port = await freePort();
	setTimeout(async () => {
		await until('the health endpoint answers', () =>
			fetch(`http://127.0.0.1:${port}`).then(
				(response) => response.ok,
				() => false,
			),
		);
		await until('the job runs', () => delivered.length === 1);
		process.kill(process.pid, 'SIGTERM');
	}, 0);
	await play(next('Run a worker').replace('8081', port), scope);
	await play(next('Run a worker'), scope);
	assert.deepEqual(scope.resize.parse({ width: '7' }), { width: 7 });

	const child = jobq.inSubprocess(install(t, next('Handlers in child processes')));
	new Worker(url, { queues: { images: 1 } }).handle(scope.resize, child);
	assert.deepEqual(await scope.resize.perform({ width: '8' }), { height: 4 });

	scope.client = await pool.connect();
	scope.register = (client, to) => sendMail.enqueue(client, { to });
	await play(next('Test your application'), scope);
	scope.client.release();
	assert.deepEqual(await ready(), []);
	await play(next('Test your application'), scope);
	await sql("SELECT jobq.test_clock('0')");
	assert.deepEqual(delivered, ['ada', 'ada', 'ada', 'ada']);
	assert.deepEqual(rest, []);
	await verify();
});
