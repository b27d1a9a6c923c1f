// A handler module for the inSubprocess() tests. The payload selects its behavior.
'use strict';

const { setTimeout: sleep } = require('timers/promises');
const { Discard, serveHandler } = require('..');

// Send unrelated messages on the IPC channel, as node --watch does.
for (const message of [null, 'text', { 'watch:require': [] }]) process.send(message);

serveHandler(async (what, job) => {
	process.send({ job: job.id, result: 'foreign' });
	process.emit('message', { number: 1 });
	job.progress(process.pid);
	if (what === 'crash') process.kill(process.pid, 'SIGKILL');
	if (what === 'discard') throw new Discard(new Error('no stock', { cause: 'sold out' }));
	if (what === 'polite') await sleep(600000, null, { signal: job.signal });
	if (what === 'spin') {
		await sleep(0);
		for (;;);
	}
	if (what !== 'steps') return what;
	const first = await job.step('first', () => job.token);
	return [first !== job.token, await job.suspend('paid')];
});
