// A bare INSERT: the least work that a queue in PostgreSQL can do. The statements are prepared, the
// table has only a primary key, and no worker reads the rows.
'use strict';

const { Client } = require('pg');

const ONE = { name: 'one', text: 'INSERT INTO jobs (payload) VALUES ($1)' };
const MANY = { name: 'many', text: 'INSERT INTO jobs (payload) SELECT jsonb_array_elements($1)' };
const db = new Client(process.env.PEERS_URL);

exports.version = `pg ${require('pg/package.json').version}`;

exports.setup = async () => {
	await db.connect();
	await db.query('CREATE TABLE jobs (id bigserial PRIMARY KEY, payload jsonb NOT NULL)');
	return {};
};

exports.producer = async () => {
	await db.connect();
	return {
		one: ({ data }) => db.query({ ...ONE, values: [JSON.stringify(data)] }),
		many: (jobs) =>
			db.query({ ...MANY, values: [JSON.stringify(jobs.map(({ data }) => data))] }),
	};
};
