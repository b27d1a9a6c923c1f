// Public functions reject invalid arguments with a helpful message, without querying the database.
'use strict';

const test = require('node:test');
const assert = require('node:assert/strict');
const postgres = require('postgres').default;
const jobq = require('..');

const db = { query: () => assert.fail('the call reached the database') };
const send = jobq.defineJob('send', { queue: 'email' });
const newWorker = (options) => new jobq.Worker(undefined, { queues: {}, ...options });
const handler = () => {};

function inHandler(work) {
	newWorker().handle(send, (_, job) => work(job));
	return send.perform({});
}

for (const [call, message] of [
	[() => newWorker().handle('send', handler), /definition from defineJob.*not 'send'/],
	[() => newWorker().handleMany('send', {}, handler), /definition from defineJob/],
	[() => newWorker().handle(send, handler, {}), /last argument of handle/],
	[() => newWorker().handle(send, { tx: db }, handler), /tx must be a pg pool/],
	[() => newWorker().handle(send, { tx: postgres() }, handler), /tx must be a pg pool/],
	[() => newWorker({ untilEmpty: 'false' }), /untilEmpty must be true or false/],
	[() => new jobq.Worker('email', handler), /needs a database URL and queues/],
	[() => new jobq.Worker({ queues: {} }), /needs a database URL and queues/],
	[() => jobq.defineJob('send', handler), /options must be an object/],
	[
		() => jobq.defineJob('send', { queue: 'q', parse: {} }),
		/parse .* "send" must be a synchronous/,
	],
	[() => jobq.defineJob('send', { queue: 'q', parse: async () => {} }), /must be a synchronous/],
	[() => jobq.defineJob('send', { queue: 'q*' }).enqueue(db, 1), /queue "q\*" is a pattern/],
	[() => jobq.signal(db, '1', 'paid', null), /payload cannot be null/],
	[() => jobq.signal(db, '1', 'paid', { toJSON: () => null }), /payload cannot be null/],
	[() => jobq.getJob('1'), /first argument must be a connection/],
	[() => jobq.getJob(Promise.resolve(db), '1'), /await/],
	[() => jobq.waitJob(db, '1', 5000), /options must be an object/],
	[() => jobq.listJobsPage(db, 'q', { state: 'failed' }), /one of ready, .*dead/],
	[() => jobq.enqueued(db, 'send'), /definition from defineJob/],
	[() => jobq.runAll(db, send), /array of job definitions/],
	[() => jobq.inSubprocess(handler), /path or file URL/],
	[() => jobq.follow(db, '1', { signal: new AbortController() }).next(), /AbortSignal/],
	[() => send.enqueue({}, { delay: 5 }), /first argument must be a connection/],
	[() => send.enqueue(db, {}, 5000), /options must be an object/],
	[() => send.enqueue(db, {}, new Date()), /options must be an object/],
	[() => send.enqueueMany(db, [1], { uniqueKey: 'k' }), /uniqueKeys/],
	[() => send.schedule(db, { pattern: '@daily' }, {}), /cron must be a string/],
	[() => new jobq.Snooze(Date.now() + 5000), /must be a duration/],
	[() => inHandler((job) => job.saveCheckpoint('page', 5)), /takes a single value/],
	[() => inHandler((job) => job.step(handler)), /step name must be a string/],
	[() => inHandler((job) => job.step('a', Promise.resolve())), /must be a function/],
	[() => inHandler((job) => job.step('a', 5)), /a function, such as \(\) => work\(\)/],
	[() => inHandler((job) => job.run('a', 'send', {})), /definition from defineJob/],

	[() => send.enqueue(db, {}, { attempts: 3 }), /Did you mean "maxAttempts"/],
	[() => send.enqueue(db, {}, { run_at: 'now' }), /Did you mean "runAt"/],
	[() => send.enqueue(db, {}, { prioirty: 1 }), /Did you mean "priority"/],
	[() => send.enqueue(db, {}, { removeOnFail: true }), /"keepDead" with createQueue/],
	[() => send.enqueue(db, {}, { constructor: 1 }), /Valid options: priority, /],
	[() => send.schedule(db, '@daily', {}, { tz: 'UTC' }), /Did you mean "timezone"/],
	[() => jobq.createQueue(db, 'q', { removeOnFail: true }), /Did you mean "keepDead"/],
	[() => newWorker({ concurrency: 5 }), /queues: \{ email: 10 \}/],
]) {
	test(`rejects ${String(call).slice('() => '.length)}`, () =>
		assert.rejects(async () => call(), { name: 'TypeError', message }));
}

// Calls each function with too many arguments.
async function checkExtraArguments(owner, names) {
	for (const name of names) {
		const call = async () => (await owner[name](1, 2, 3, 4, 5, 6))?.next();
		await assert.rejects(call, { name: 'TypeError', message: / takes / }, name);
	}
}

function methodsOf(object) {
	const members = Object.getOwnPropertyDescriptors(Object.getPrototypeOf(object));
	return Object.keys(members).filter((name) => name !== 'constructor' && members[name].value);
}

test('every public function and method refuses extra arguments', async () => {
	const isFunction = (name) => /^[a-z]/.test(name) && typeof jobq[name] === 'function';
	await checkExtraArguments(jobq, Object.keys(jobq).filter(isFunction));
	for (const object of [send, newWorker()]) await checkExtraArguments(object, methodsOf(object));
	await inHandler(async (job) => {
		await checkExtraArguments(job, methodsOf(job));
		const child = jobq.defineJob('child', { queue: 'email' });
		newWorker().handle(child, handler);
		await checkExtraArguments(await job.start('child', child, {}), ['result']);
	});
	assert.throws(() => new jobq.Discard('declined', {}), /takes at most 1 argument,/);
	assert.throws(() => new jobq.Worker(undefined, { queues: {} }, {}), /takes at most 2/);
	assert.deepEqual(['1', '2'].map(jobq.shardOf), [0, 0]);
});
