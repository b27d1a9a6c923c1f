// Runs a statement with whatever connection, pool or transaction the user has.
'use strict';

// Knex writes parameters as question marks, in the order in which they occur.
function withQuestionMarks(text, values) {
	const ordered = [];
	const sql = text.replace(/\$(\d+)/g, (_, n) => {
		ordered.push(values[n - 1]);
		return '?';
	});
	return [sql, ordered];
}

// Drizzle takes every object that can turn itself into a statement. It does not document that, but
// its template sql would have to be imported. test/drivers.test.js notices a change.
function drizzleStatement(text, values) {
	const statement = { getSQL: () => statement, toQuery: () => ({ sql: text, params: values }) };
	return statement;
}

function kyselyStatement(text, values) {
	const query = { kind: 'RawNode', sqlFragments: [text], parameters: [] };
	return { sql: text, parameters: values, query, queryId: { queryId: 'jobq' } };
}

// The kinds of connections are told apart by their methods, so that no driver has to be installed.
function send(db, text, values) {
	if (db && typeof db.$queryRawUnsafe === 'function') return db.$queryRawUnsafe(text, ...values);
	if (db && typeof db.unsafe === 'function') return db.unsafe(text, values);
	if (db && typeof db.executeQuery === 'function') {
		// A plugin such as ParseJSONResultsPlugin would change the columns.
		return (db.withoutPlugins?.() ?? db).executeQuery(kyselyStatement(text, values));
	}
	if (db && typeof db.raw === 'function') return db.raw(...withQuestionMarks(text, values));
	if (db && typeof db.execute === 'function') return db.execute(drizzleStatement(text, values));
	if (db && typeof db.query === 'function') return db.query(text, values);
	throw new TypeError(
		'jobq cannot use this object as a connection. Pass a connection, pool or transaction of ' +
			'pg, postgres.js, Prisma, Drizzle, Knex, Kysely or TypeORM, or an object with ' +
			'query(text, values)',
	);
}

// True for everything that send() takes.
function isConnection(db) {
	const methods = ['$queryRawUnsafe', 'unsafe', 'executeQuery', 'raw', 'execute', 'query'];
	return methods.some((method) => typeof db?.[method] === 'function');
}

// True for postgres.js, also beneath Drizzle. A transaction of Drizzle has no public name for its
// driver. "A handler that outlives its connection" in test/transaction.test.js notices a change.
function isPostgresJs(db) {
	return typeof (db.session?.client ?? db).unsafe === 'function';
}

// All parameters are sent as text, and all columns must be text too, so that no driver converts
// anything.
async function rowsOf(db, text, values) {
	const result = await send(db, text, values);
	return Array.isArray(result) ? result : result.rows;
}

// Returns the column "value" of the first row, or null.
async function valueOf(db, text, values) {
	return (await rowsOf(db, text, values))[0]?.value ?? null;
}

// An array as PostgreSQL reads it.
function arrayText(values) {
	const quoted = (value) => `"${String(value).replace(/[\\"]/g, '\\$&')}"`;
	return `{${values.map((value) => (value == null ? 'NULL' : quoted(value))).join()}}`;
}

// The SQLSTATE of an error, wherever the driver or ORM keeps it. Prisma has it only in members that
// it does not document. The conflicts in test/transaction.test.js notice a change.
function sqlstate(error) {
	for (const inner of [
		error?.meta,
		error?.meta?.driverAdapterError?.cause,
		error?.cause,
		error?.driverError,
	]) {
		const code = inner && (inner.originalCode ?? sqlstate(inner));
		if (code) return code;
	}
	return /^[0-9A-Z]{5}$/.test(error?.code) ? error.code : undefined;
}

module.exports = { isConnection, isPostgresJs, rowsOf, valueOf, arrayText, sqlstate };
