// Parses the response of jobq._dequeue_any().
'use strict';

const json = require('./json');

const PAYLOAD = 3; // position among a job's fields
const LARGE_JOB = 2000; // characters

// A payload that is parsed only when its job starts. By then, the worker has sent its next claim,
// so parsing overlaps with the server's work.
class RawPayload {
	constructor(text) {
		this.text = text;
	}
}

// Returns { elapsed, rows }: the milliseconds that the server took to find the first job, and an
// array of fields per job. Large jobs have a RawPayload. Small ones are faster to parse together.
function parseClaim(text) {
	// Newlines appear only before jobs, and tabs only between their fields.
	const lines = text.split('\n');
	const payloads = new Map();
	for (let i = 1; i < lines.length; i++) {
		if (lines[i].length < LARGE_JOB) continue;
		const fields = lines[i].split('\t');
		payloads.set(i, new RawPayload(fields[PAYLOAD].slice(0, -','.length)));
		fields[PAYLOAD] = 'null,';
		lines[i] = fields.join('');
	}
	const rows = json.parse(payloads.size === 0 ? text : lines.join(''));
	for (const [i, payload] of payloads) rows[i][PAYLOAD] = payload;
	return { elapsed: rows.shift(), rows };
}

module.exports = { RawPayload, parseClaim };
