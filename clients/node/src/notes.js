// Sends the log lines and costs of all running jobs to the server in one call.
//
// Each job's updates have sequence numbers, so the server can ignore duplicates after a reconnect.
'use strict';

const { setTimeout } = require('timers');
const { inspect, types } = require('util');
const json = require('./json');
const { arrayText } = require('./database');
const { errorText, reasonOf } = require('./error-text');
const { LOCKED, FIRST_TRY, NO_WAIT } = require('./postponed');
const { isError } = require('./values');

const PAUSE = 100; // between two calls, unless a job ends
const MAX_TEXT = 100000; // characters of a job's lines in one call
const MAX_LINES = 100000; // of a job, that wait to be sent

const STORE = `CASE WHEN lines IS NOT NULL THEN jobq.log(job, token, lines::jsonb, seq)::text END
		AS status,
	CASE WHEN cost IS NOT NULL THEN jobq.set_cost(job, token, cost)::text END AS payload`;
const WRITE = `SELECT ${STORE}
	FROM unnest($1::text::bigint[], $2::text::bigint[], $3::text::text[], $4::text::int[],
		$5::text::int[]) x (job, token, lines, seq, cost)`;
const WRITE_ONE = `SELECT ${STORE} FROM (VALUES ($1::text::bigint, $2::text::bigint, $3::text,
	NULL::int, $4::text::int)) x (job, token, lines, seq, cost)`;

const hasNotes = (run) => run.lines?.length > 0 || run.cost !== null;
const linesText = (lines) => (lines.length > 0 ? `[${lines.join()}]` : null);
const numbered = (run, lines, cost) => ({ run, lines, cost, seq: ++run.seq });

// JSON would make {} of these.
function readable(value) {
	if (typeof value !== 'object') return value;
	if (isError(value)) return errorText(value);
	return types.isMap(value) || types.isSet(value) ? inspect(value) : value;
}

// Returns the JSON text for the arguments of job.log().
function lineText(values) {
	if (values.length > 1) {
		throw new TypeError('job.log takes one value: put several into an array or an object');
	}
	return json.stringifyWith(values[0], readable) ?? 'null';
}

// The server keeps the newest lines of a job, and so does a worker that cannot send them.
function addLine(run, text) {
	if ((run.lines ??= []).push(text) > MAX_LINES) run.lines.splice(0, MAX_LINES / 10);
}

function checkCost(cost) {
	if (!Number.isInteger(cost) || cost < 0 || cost >= 2 ** 31) {
		throw new RangeError(`a cost must be an integer of 0 or more, not ${cost}`);
	}
}

// Removes the first lines from a run, and its cost.
function take(run, maxText = MAX_TEXT) {
	const lines = run.lines ?? [];
	let count = 0;
	for (let size = 0; count < lines.length && size < maxText; ) size += lines[count++].length;
	const note = numbered(run, lines.splice(0, count), run.cost);
	run.cost = null;
	return note;
}

// Stores what a run has with call(text, values), which uses the transaction of the handler.
async function writeWith(run, call) {
	if (!hasNotes(run)) return;
	const { lines, cost } = take(run, Infinity);
	await call(WRITE_ONE, [linesText(lines), cost === null ? null : String(cost)]);
}

class Notes {
	#query;
	#postponed;
	#log;
	#runs = new Set(); // that may have something to send
	#sent = null; // a promise of the end of the latest call, while there is one
	#timer = null;

	// query(text, values, wait) repeats a statement until the server has answered it.
	constructor(query, postponed, log) {
		this.#query = query;
		this.#postponed = postponed;
		this.#log = log;
	}

	get busy() {
		return this.#runs.size > 0 || this.#sent !== null;
	}

	noted(run) {
		this.#runs.add(run);
		if (this.#timer === null) this.#timer = setTimeout(() => this.#repeat(), 0);
	}

	async #repeat() {
		await this.send([...this.#runs]);
		this.#timer = setTimeout(() => {
			if (this.#runs.size > 0) this.#repeat();
			else this.#timer = null;
		}, PAUSE).unref();
	}

	// Returns when the server has what these runs have now, or when that is postponed.
	async send(runs, wait = FIRST_TRY) {
		const sent = Promise.resolve(this.#sent).then(() => this.#sendNow(runs, wait));
		this.#sent = sent;
		await sent;
		if (this.#sent === sent) this.#sent = null;
	}

	// Tries the postponed notes of these runs again.
	resend(runs, wait) {
		for (const run of runs) run.notesPostponed = false;
		return this.send(runs, wait);
	}

	async #sendNow(runs, wait) {
		const open = runs.filter(
			(run) => !run.locked && !run.notesPostponed && this.#runs.delete(run) && hasNotes(run),
		);
		let left = new Map(open.map((run) => [run, run.lines?.length ?? 0]));
		while (left.size > 0) {
			const notes = [...left.keys()].map((run) => take(run));
			await this.#write(notes, wait);
			const rest = notes.map((note) => [note.run, left.get(note.run) - note.lines.length]);
			const hasMore = ([run, n]) => n > 0 && !run.notesPostponed && hasNotes(run);
			left = new Map(rest.filter(hasMore));
		}
	}

	// If the server refuses the notes, halves them to find the culprit.
	async #write(notes, wait = FIRST_TRY) {
		const columns = [
			(note) => note.run.id,
			(note) => note.run.token,
			(note) => linesText(note.lines),
			(note) => note.seq,
			(note) => note.cost,
		];
		try {
			const values = columns.map((column) => arrayText(notes.map(column)));
			await this.#query(WRITE, values, wait);
		} catch (error) {
			if (error.disconnected) return; // the worker has ended
			if (notes.length === 1) await this.#refused(notes[0], error);
			else {
				const next = error.code === LOCKED ? NO_WAIT : wait;
				await this.#write(notes.slice(0, notes.length >> 1), next);
				await this.#write(notes.slice(notes.length >> 1), next);
			}
		}
	}

	async #refused({ run, lines, cost }, error) {
		if (error.code === 'JQ001') return; // the renewal or the result tells of the lost lease
		if (error.code === LOCKED) {
			// They stay with the run, where the transaction of its handler can take them.
			run.lines = [...lines, ...(run.lines ?? [])];
			run.cost ??= cost;
			run.notesPostponed = true;
			this.noted(run);
			this.#postponed.add({ action: 'note', run });
		} else if (lines.length + (cost === null ? 0 : 1) > 1) {
			const half = Math.max(1, lines.length >> 1);
			await this.#write([numbered(run, lines.slice(0, half), null)]);
			await this.#write([numbered(run, lines.slice(half), cost)]);
		} else {
			const what = lines.length > 0 ? 'a part of its log' : 'its cost';
			this.#log.job('error', run, `could not store ${what}: ${reasonOf(error)}`);
		}
	}
}

module.exports = { Notes, lineText, addLine, checkCost, writeWith };
