// The drivers and ORMs that can enqueue jobs. Each entry connects and returns begin(work), which
// runs work in that library's own kind of transaction and commits unless it throws. begin is also a
// valid value for a handler's tx option.
'use strict';

async function pg(url) {
	const { Pool } = require('pg');
	const pool = new Pool({ connectionString: url, max: 4 });
	pool.on('error', () => {});
	const begin = async (work) => {
		const client = await pool.connect();
		try {
			await client.query('BEGIN');
			const result = await work(client);
			await client.query('COMMIT');
			client.release();
			return result;
		} catch (error) {
			await client.query('ROLLBACK').then(
				() => client.release(),
				(e) => client.release(e),
			);
			throw error;
		}
	};
	return { begin, db: pool, close: () => pool.end() };
}

function openPostgresJs(url) {
	const postgres = require('postgres').default;
	return postgres(url, { max: 2, prepare: false, onnotice: () => {} });
}

// Without a timeout, end() waits forever for a statement whose connection was lost.
const closePostgresJs = (sql) => sql.end({ timeout: 1 });

async function postgresJs(url) {
	const sql = openPostgresJs(url);
	return { begin: (work) => sql.begin(work), db: sql, close: () => closePostgresJs(sql) };
}

async function prisma7(url) {
	const { PrismaClient } = require('@prisma/client');
	const { PrismaPg } = require('@prisma/adapter-pg');
	const client = new PrismaClient({
		adapter: new PrismaPg({ connectionString: url, max: 2 }),
		transactionOptions: { maxWait: 60000, timeout: 60000 }, // allow for slow machines
	});
	return {
		begin: (work) => client.$transaction(work),
		db: client,
		close: () => client.$disconnect(),
	};
}

async function prisma8(url) {
	const postgres = require('@prisma/orm-postgres/runtime').default;
	const builder = require('@prisma/orm-postgres/contract-builder');
	const requiredCapabilities = [...builder.postgres15, ...builder.postgresDriver];
	const contract = builder.defineContract({ requiredCapabilities }, () => ({ models: {} }));
	// Prisma's own pool would send startup options, which PgBouncer rejects.
	const { Pool } = require('pg');
	const pool = new Pool({ connectionString: url, max: 2 }).on('error', () => {});
	const db = postgres({ contract, pg: pool, verifyContractSignature: false });
	const close = () => db.close().then(() => pool.end());
	return { begin: (work) => db.transaction(work), db, close };
}

async function drizzle(url) {
	const { Pool } = require('pg');
	const pool = new Pool({ connectionString: url, max: 2 });
	const db = require('drizzle-orm/node-postgres').drizzle(pool);
	return { begin: (work) => db.transaction(work), db, close: () => pool.end() };
}

async function drizzlePostgresJs(url) {
	const sql = openPostgresJs(url);
	const db = require('drizzle-orm/postgres-js').drizzle(sql);
	return { begin: (work) => db.transaction(work), db, close: () => closePostgresJs(sql) };
}

async function knex(url) {
	const db = require('knex')({ client: 'pg', connection: url, pool: { min: 0, max: 2 } });
	return { begin: (work) => db.transaction(work), db, close: () => db.destroy() };
}

async function kysely(url) {
	const { Kysely, PostgresDialect, CamelCasePlugin, ParseJSONResultsPlugin } = require('kysely');
	const { Pool } = require('pg');
	const db = new Kysely({
		dialect: new PostgresDialect({ pool: new Pool({ connectionString: url, max: 2 }) }),
		plugins: [new ParseJSONResultsPlugin(), new CamelCasePlugin()], // jobq must bypass these
	});
	return { begin: (work) => db.transaction().execute(work), db, close: () => db.destroy() };
}

async function typeorm(url) {
	const { DataSource } = require('typeorm');
	const source = await new DataSource({ type: 'postgres', url, extra: { max: 2 } }).initialize();
	return { begin: (work) => source.transaction(work), db: source, close: () => source.destroy() };
}

module.exports = {
	pg,
	'postgres.js': postgresJs,
	'prisma 7': prisma7,
	'prisma 8': prisma8,
	drizzle,
	'drizzle on postgres.js': drizzlePostgresJs,
	knex,
	kysely,
	typeorm,
};
