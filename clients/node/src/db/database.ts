// Runs statements on the application's connection, pool or transaction, whichever driver it uses.

import { addHints } from './hints';
import type { MaybeObject, Unchecked } from './types';

/**
 * Your application's connection, pool or transaction.
 *
 * Objects from pg, postgres.js, Prisma, Drizzle, Knex, Kysely and TypeORM work directly. For
 * another driver, pass an object whose `query(text, values)` returns the rows, or an object with
 * `rows`. Calls take part in the connection's transaction, and database errors come from your
 * driver.
 */
export type Connection =
	| { query(text: string, values: unknown[]): unknown }
	| { unsafe(text: string, values: never): unknown }
	| { $queryRawUnsafe(text: string, ...values: never[]): unknown }
	| { execute(statement: never): unknown }
	| { raw(text: string, values: never): unknown }
	| { executeQuery(query: never): unknown };

/**
 * Where a worker connects: a URL, which may list several hosts, or a pg client configuration.
 *
 * For rotating credentials, pass a function, which is called before each connection attempt. With
 * `undefined`, the worker uses `PGHOST` and the other PostgreSQL environment variables.
 */
export type Database = string | object | undefined | (() => string | object | Promise<unknown>);

/**
 * Runs a callback in a transaction, and commits unless the callback throws. For example,
 * `(run) => prisma.$transaction(run)` or `(run) => sql.begin(run)`.
 */
export type Begin = (run: (tx: Unchecked) => Promise<void>) => Promise<unknown>;

/** The part of a pg pool that transactional handlers use. */
export interface Pool<Tx> {
	/** Checks out a client. */
	connect(): Promise<Tx>;
	/** The callback form, which lets TypeScript infer the client type. */
	connect(callback: (error: unknown, client: Tx | undefined, done: unknown) => void): void;
}

export type SqlValue = string | null;

// The union of the methods and properties that we use from the supported drivers.
interface Driver {
	$queryRawUnsafe?(text: string, ...values: SqlValue[]): unknown;
	unsafe?(text: string, values: SqlValue[]): unknown;
	executeQuery?(query: object): unknown;
	withoutPlugins?(): Driver;
	raw?(text: string, values: SqlValue[]): unknown;
	execute?(statement: object): unknown;
	query?(text: string, values: SqlValue[]): unknown;
	session?: { client?: Driver };
}

// A client or transaction from Prisma 8, whose API has nothing in common with Prisma 7's.
interface Prisma8 {
	raw: {
		sql(
			fragments: string[],
			...values: string[]
		): { returnsRow(columns: object): { build(): object } };
	};
	query(plan: object): PromiseLike<{ value: string }[]>;
}

// The error properties in which drivers and ORMs store the SQLSTATE.
interface DriverError {
	code?: string;
	originalCode?: string;
	cause?: DriverError;
	driverError?: DriverError;
	parent?: DriverError;
	meta?: DriverError & { driverAdapterError?: DriverError };
}

// Converts $n placeholders to the positional ? placeholders that Knex expects.
function toPositionalPlaceholders(text: string, values: SqlValue[]): [string, SqlValue[]] {
	const ordered: SqlValue[] = [];
	const sql = text.replace(/\$(\d+)/g, (_, n: string) => {
		ordered.push(values[Number(n) - 1]);
		return '?';
	});
	return [sql, ordered];
}

// Drizzle accepts any object with getSQL() and toQuery(). This is undocumented, but saves us from
// importing its sql template tag. test/drivers.test.js fails if the behavior changes.
function drizzleStatement(text: string, values: SqlValue[]): object {
	const statement = { getSQL: () => statement, toQuery: () => ({ sql: text, params: values }) };
	return statement;
}

function kyselyStatement(text: string, values: SqlValue[]): object {
	const query = { kind: 'RawNode', sqlFragments: [text], parameters: [] };
	return { sql: text, parameters: values, query, queryId: { queryId: 'jobq' } };
}

export const isPrisma8 = (db: unknown): db is Prisma8 =>
	typeof (db as Partial<Prisma8> | undefined)?.raw?.sql === 'function';

// Prisma 8 returns only the columns that a query declares, so we fetch each row as one JSON column.
// It also rejects null parameters, which we write as literals.
async function executeWithPrisma8(db: Prisma8, text: string, values: SqlValue[]) {
	const sql = /^\s*(SELECT|WITH)\b/.test(text)
		? `SELECT pg_catalog.to_json(jobq_row)::text AS value FROM (${text}) jobq_row`
		: text;
	const valueOf = (placeholder: string) => values[Number(placeholder.slice(1)) - 1];
	const withNulls = sql.replace(/\$\d+/g, (found) => (valueOf(found) === null ? 'NULL' : found));
	const parameters = withNulls.match(/\$\d+/g)?.map((found) => valueOf(found)!) ?? [];
	const statement = db.raw.sql(withNulls.split(/\$\d+/), ...parameters);
	const rows = await db.query(statement.returnsRow({ value: 'pg/text@1' }).build());
	return rows.map(({ value }) => JSON.parse(value) as unknown);
}

// Identifies the driver by duck typing, so that we don't have to depend on any of them.
function executeWithDriver(db: Driver | undefined, text: string, values: SqlValue[]): unknown {
	if (db && typeof db.$queryRawUnsafe === 'function') return db.$queryRawUnsafe(text, ...values);
	if (db && typeof db.unsafe === 'function') return db.unsafe(text, values);
	if (db && typeof db.executeQuery === 'function') {
		// Bypass plugins such as ParseJSONResultsPlugin, which would transform the results.
		return (db.withoutPlugins?.() ?? db).executeQuery!(kyselyStatement(text, values));
	}
	if (isPrisma8(db)) return executeWithPrisma8(db, text, values);
	if (db && typeof db.raw === 'function')
		return db.raw(...toPositionalPlaceholders(text, values));
	if (db && typeof db.execute === 'function') return db.execute(drizzleStatement(text, values));
	if (db && typeof db.query === 'function') return db.query(text, values);
	throw invalidConnectionError(db);
}

// The message omits the invalid argument, because it may be a URL that contains a password.
function invalidConnectionError(db: unknown): TypeError {
	const hint =
		db instanceof Promise
			? 'Did you forget to await it?'
			: 'It can come from pg, postgres.js, Prisma, Drizzle, Knex, Kysely or TypeORM, or be ' +
				'an object with query(text, values).';
	return new TypeError(`the first argument must be a connection, pool or transaction. ${hint}`);
}

// Public functions call this first. If the caller forgot the db argument, validating the other
// arguments would produce a misleading error.
export function checkConnection(db: unknown): void {
	if (!isConnection(db)) throw invalidConnectionError(db);
}

// Returns whether executeWithDriver() supports this object.
export function isConnection(db: unknown): db is Connection {
	const methods = ['$queryRawUnsafe', 'unsafe', 'executeQuery', 'raw', 'execute', 'query'];
	return methods.some((method) => typeof (db as MaybeObject)?.[method] === 'function');
}

// Detects postgres.js, even when wrapped by Drizzle. Drizzle transactions only expose their driver
// through an undocumented property. The test "a handler that outlives its connection" in
// test/transaction.test.js fails if this changes.
export function isPostgresJs(db: Driver): boolean {
	return typeof (db.session?.client ?? db).unsafe === 'function';
}

// Runs a query and returns its rows. Parameters are sent as text, and the query must return only
// text columns, to avoid driver-specific type conversions.
export async function queryRows<Row = { value: string }>(
	db: Connection,
	text: string,
	values: SqlValue[],
): Promise<Row[]> {
	try {
		const result = (await executeWithDriver(db, text, values)) as Row[] | { rows: Row[] };
		return Array.isArray(result) ? result : result.rows;
	} catch (error) {
		addHints(error);
		throw error;
	}
}

// Returns the first row's "value" column, or null if there are no rows.
export async function queryValue(
	db: Connection,
	text: string,
	values: SqlValue[],
): Promise<SqlValue> {
	return (await queryRows(db, text, values))[0]?.value ?? null;
}

const CONTROL_OR_SURROGATE = /[^ -\ud7ff\ue000-\uffff]/;

// Without such characters, JSON has the same escapes as an array element. JSON.stringify() is much
// faster than replace() if there are many quotes, as in log lines.
const quoteElement = (text: string) =>
	CONTROL_OR_SURROGATE.test(text) ? `"${text.replace(/[\\"]/g, '\\$&')}"` : JSON.stringify(text);

// Formats the values as a PostgreSQL array literal.
export function arrayLiteral(values: readonly unknown[]): string {
	const quoted = (value: unknown) => quoteElement(String(value));
	return `{${values.map((value) => (value == null ? 'NULL' : quoted(value))).join()}}`;
}

// Returns an error's SQLSTATE, or '' if it has none. Prisma keeps it in undocumented properties.
// The conflict tests in test/transaction.test.js detect changes to them.
export function sqlstate(thrown: unknown): string {
	const error = thrown as DriverError | undefined;
	for (const inner of [
		error?.meta,
		error?.meta?.driverAdapterError?.cause,
		error?.cause,
		error?.driverError, // TypeORM
		error?.parent, // Sequelize
	]) {
		const found = inner && (inner.originalCode ?? sqlstate(inner));
		if (found) return found;
	}
	const code = error?.code ?? '';
	return /^[0-9A-Z]{5}$/.test(code) ? code : '';
}
