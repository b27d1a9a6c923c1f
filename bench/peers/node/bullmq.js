// BullMQ on Redis, or on PostgreSQL if PEERS_BULLMQ selects it. Tuned as its production,
// concurrency and PostgreSQL guides advise: high concurrency, a pool to match, and no finished
// jobs kept. (On PostgreSQL, keeping a fixed number made concurrent completions deadlock.)
'use strict';

const { Pool } = require('pg');
const { Queue, Worker, createPostgresBackend, runMigrations } = require('bullmq');

const onPostgres = process.env.PEERS_BULLMQ === 'postgres';
const CONCURRENCY = 50;
const settings = {
	default: { worker: {}, jobs: {}, pool: {} },
	tuned: {
		worker: { concurrency: CONCURRENCY },
		jobs: { removeOnComplete: true },
		pool: onPostgres ? { max: CONCURRENCY } : {},
	},
};

const redis = process.env.PEERS_REDIS
	? { url: process.env.PEERS_REDIS }
	: { path: process.env.REDIS_SOCKET, password: process.env.PGPASSWORD };
const connection = (variant) =>
	onPostgres ? { connectionString: process.env.PEERS_URL, ...settings[variant].pool } : redis;
const backend = onPostgres ? [createPostgresBackend] : [];

exports.setup = async (variant) => {
	if (onPostgres) {
		const pool = new Pool({ connectionString: process.env.PEERS_URL });
		const client = await pool.connect();
		await runMigrations(client);
		client.release();
	}
	return settings[variant];
};

exports.producer = async (variant) => {
	const queue = new Queue(
		'q',
		{ connection: connection(variant), defaultJobOptions: settings[variant].jobs },
		...backend,
	);
	await queue.waitUntilReady();
	return {
		one: ({ data }) => queue.add('compare', data),
		many: (jobs) => queue.addBulk(jobs.map(({ data }) => ({ name: 'compare', data }))),
	};
};

exports.work = async (variant, run) => {
	const worker = new Worker(
		'q',
		async (job) => run(job.data),
		{ connection: connection(variant), ...settings[variant].worker },
		...backend,
	);
	worker.on('error', console.error);
	await worker.waitUntilReady();
};
