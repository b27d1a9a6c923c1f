// Inspects and manages queues, on the caller's connection and in its transaction.
//
// Queues are created on demand, so a role that may create them sees an unused queue as empty. The
// statements test for that case themselves, because a server error would abort the transaction.
'use strict';

const { rowsOf, valueOf, arrayText } = require('./database');
const { QUEUE, optionsOf, callWith, refuseNull } = require('./options');
const { text } = require('./values');

// Skips a statement whose first parameter names an unused queue.
const UNLESS_UNUSED = 'WHERE NOT jobq._can_create_queue($1::text)';

const PURGE = optionsOf({ 'text[]': ['states'], int: ['maxJobs'] });
const DROP = optionsOf({ boolean: ['force'] });

const STATES = ['ready', 'delayed', 'suspended', 'pending', 'active', 'dead'];
const SETTINGS = Object.keys(QUEUE).filter((option) => option !== 'onConflict');

const milliseconds = (column) => `extract(epoch FROM ${column}) * 1000`;

function settingMember(option) {
	const [column, type] = QUEUE[option];
	return `'${option}', ${type === 'interval' ? milliseconds(`q.${column}`) : `q.${column}`}`;
}

// JSON expressions over a row q of jobq.queues.
const COUNTS = `json_build_object(${STATES.map((state) => `'${state}', q.${state}`).join()})`;
const INFO = `json_build_object('name', q.queue, 'paused', q.paused, 'pauseReason', q.pause_reason,
	'counts', ${COUNTS}, 'oldestReadyAge', ${milliseconds('q.oldest_ready_age')},
	'completedTotal', q.completed_total,
	'settings', json_build_object(${SETTINGS.map(settingMember).join()}))`;

// Returns the value of a JSON expression for one queue, or null if the queue is unused.
async function readQueue(db, name, expression) {
	const sql = `SELECT (SELECT ${expression}::text FROM jobq.queues q WHERE queue = $1::text)
		AS value ${UNLESS_UNUSED}`;
	const [row] = await rowsOf(db, sql, [text(name, 'queue')]);
	if (!row) return null;
	if (row.value !== null) return JSON.parse(row.value);
	const message = `queue "${name}" does not exist, or this role has no privilege on it`;
	throw Object.assign(new Error(message), { code: '42704' });
}

// Runs a statement whose first value is a queue name, and returns its rows. Creates the queue first
// if it is unused.
async function inQueue(db, sql, values, order = '') {
	const rows = await rowsOf(db, `${sql} ${UNLESS_UNUSED}${order}`, values);
	if (rows.length > 0) return rows;
	await createQueue(db, values[0], { onConflict: 'keep' });
	return rowsOf(db, sql + order, values);
}

async function countJobs(db, name) {
	const counts = await readQueue(db, name, COUNTS);
	return counts ?? Object.fromEntries(STATES.map((state) => [state, 0]));
}

async function getQueue(db, name) {
	return readQueue(db, name, INFO);
}

async function listQueues(db) {
	const sql = `SELECT ${INFO}::text AS value FROM jobq.queues q ORDER BY queue COLLATE "C"`;
	return (await rowsOf(db, sql, [])).map((row) => JSON.parse(row.value));
}

async function createQueue(db, name, options = {}) {
	const reset = SETTINGS.filter((option) => options[option] === null);
	const values = [text(name, 'queue'), arrayText(reset.map((option) => QUEUE[option][0]))];
	const args = callWith('$1::text, reset => $2::text::text[]', values, options, QUEUE);
	const sql = `SELECT jobq.create_queue(${args})::text AS value`;
	return (await valueOf(db, sql, values)) === 'true';
}

async function pauseQueue(db, name, reason = null) {
	const values = [text(name, 'queue'), reason === null ? null : text(reason, 'reason')];
	await inQueue(db, 'SELECT jobq.pause_queue($1::text, $2::text)::text', values);
}

async function resumeQueue(db, name) {
	const sql = `SELECT jobq.resume_queue($1::text)::text ${UNLESS_UNUSED}`;
	await rowsOf(db, sql, [text(name, 'queue')]);
}

async function purgeQueue(db, name, options = {}) {
	refuseNull(options);
	const values = [text(name, 'queue')];
	const args = callWith('$1::text', values, options, PURGE);
	const sql = `SELECT jobq.purge_queue(${args})::text AS value ${UNLESS_UNUSED}`;
	return Number((await valueOf(db, sql, values)) ?? 0);
}

async function dropQueue(db, name, options = {}) {
	const values = [text(name, 'queue')];
	const args = callWith('$1::text', values, options, DROP);
	const rows = await rowsOf(db, `SELECT jobq.drop_queue(${args})::text ${UNLESS_UNUSED}`, values);
	return rows.length > 0;
}

module.exports = {
	UNLESS_UNUSED,
	inQueue,
	countJobs,
	getQueue,
	listQueues,
	createQueue,
	pauseQueue,
	resumeQueue,
	purgeQueue,
	dropQueue,
};
