// Upper bound for transactional handlers: runs the handler's transaction without any queue.
'use strict';

const { insert, pool, withoutQueue } = require('./common');

exports.version = `pg ${require('pg/package.json').version}`;
exports.setup = async () => ({});

exports.producer = async () =>
	withoutQueue(async (data) => {
		const db = await pool.connect();
		await db.query('BEGIN');
		await insert(data, db);
		await db.query('COMMIT');
		db.release();
	});
