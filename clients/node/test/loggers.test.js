// Popular loggers receive the worker's messages, fields and errors.
'use strict';

const test = require('node:test');
const assert = require('node:assert/strict');
const { PassThrough } = require('stream');
const pino = require('pino');
const winston = require('winston');
const { defineJob, Worker } = require('..');
const { url, sql, queue, until } = require('./support');

const newWinston = (stream) =>
	winston.createLogger({ transports: new winston.transports.Stream({ stream }) });

for (const [name, newLogger] of Object.entries({
	pino: (stream) => pino({ messageKey: 'message' }, stream),
	winston: newWinston,
	'winston child': (stream) => newWinston(stream).child({ service: 'shop' }),
})) {
	test(`a ${name} logger gets the startup line and a handler's error`, async (t) => {
		const entries = [];
		const stream = new PassThrough().on('data', (line) => entries.push(JSON.parse(line)));
		const job = defineJob('job', { queue: await queue(t) });
		const id = await job.enqueue({ query: sql }, {});
		const options = { queues: { [job.queue]: 1 }, name: 'w1', maxJobs: 1 };
		await new Worker(url, { ...options, logger: newLogger(stream) })
			.handle(job, () => assert.fail('out of stock'))
			.run();
		await until('the failure is logged', () => entries.some((entry) => entry.job_id === id));

		assert.equal(entries[0].message, `worker "w1" started on queues: ${job.queue} (1 slot)`);
		const failure = entries.find((entry) => entry.job_id === id);
		assert.match(failure.message, /out of stock/);
		assert.match(JSON.stringify(failure.err), /loggers\.test\.js/);
	});
}
