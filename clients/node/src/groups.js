// Manages groups, on the caller's connection and in its transaction.
'use strict';

const { rowsOf } = require('./database');
const { optionsOf, callWith } = require('./options');
const { UNLESS_UNUSED, inQueue } = require('./queues');
const { text } = require('./values');

const UNBLOCK = optionsOf({ text: ['head'] });

const groupValues = (queue, key) => [text(queue, 'queue'), text(key, 'groupKey')];

async function pauseGroup(db, queue, key) {
	await inQueue(db, 'SELECT jobq.pause_group($1::text, $2::text)::text', groupValues(queue, key));
}

async function resumeGroup(db, queue, key) {
	const sql = `SELECT jobq.resume_group($1::text, $2::text)::text ${UNLESS_UNUSED}`;
	await rowsOf(db, sql, groupValues(queue, key));
}

async function unblockGroup(db, queue, key, options = {}) {
	const values = groupValues(queue, key);
	const args = callWith('$1::text, $2::text', values, options, UNBLOCK);
	await rowsOf(db, `SELECT jobq.unblock_group(${args})::text ${UNLESS_UNUSED}`, values);
}

module.exports = { pauseGroup, resumeGroup, unblockGroup };
