// A handler that parse.test.js runs in both the worker and a child process.
'use strict';

const { serveHandler } = require('..');

async function handler(payload, job) {
	if (job.round > 1) return job.payload;
	if (payload.keep) return job.continueAsNew();
	return job.continueAsNew({ ...payload, at: new Date(0) });
}

serveHandler(handler);
module.exports = { handler };
