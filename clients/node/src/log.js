// Sends the worker's structured log messages to the application's logger.
'use strict';

const { errorText } = require('./error-text');

const LEVELS = ['info', 'warn', 'error'];

function print({ err }, message) {
	console.error(`jobq: ${message}${err === undefined ? '' : `\n${errorText(err)}`}`);
}

class Log {
	#logger;

	// The methods of the logger get the fields first, as those of pino do.
	constructor(logger = { info: print, warn: print, error: print }) {
		if (!LEVELS.every((level) => typeof logger?.[level] === 'function')) {
			throw new TypeError('a logger needs the methods info, warn and error(fields, message)');
		}
		this.#logger = logger;
	}

	write(level, message, fields = {}) {
		// No job may depend on the log, and the rejection of an async logger would end the program.
		const failed = (err) => print({ err }, `${message}; the logger has failed`);
		try {
			Promise.resolve(this.#logger[level](fields, message)).catch(failed);
		} catch (error) {
			failed(error);
		}
	}

	// Logs a sentence about a job, which begins with that job.
	job(level, run, message, more) {
		const fields = { job_id: run.id, job_name: run.name, queue: run.queueName };
		this.write(level, `${run} ${message}`, { ...fields, attempt: run.attempt, ...more });
	}
}

module.exports = { Log };
