// A handler for the tests of inProcess(). Its payload says what it does.
'use strict';

const { setTimeout: sleep } = require('timers/promises');
const { Discard } = require('..');

module.exports = async (what, job) => {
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
};
