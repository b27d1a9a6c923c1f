// Runs one Node.js process for the comparison. Usage: node main.js PEER VARIANT setup|produce|work.
// See README.md for the stdin/stdout protocol.
'use strict';

const { readFileSync } = require('node:fs');
const { createInterface } = require('node:readline');

const [, , peerName, variant, role] = process.argv;
const peer = require(`./${peerName}`);
const data = JSON.parse(process.env.PEERS_PAYLOAD);
const say = (...words) => process.stdout.write(`${words.join(' ')}\n`);
const now = () => process.hrtime.bigint();

async function setup() {
	const settings = await peer.setup(variant);
	const manifest = `${process.env.NODE_PATH}/${peer.package ?? peerName}/package.json`;
	const version = peer.version ?? JSON.parse(readFileSync(manifest)).version;
	say(JSON.stringify({ version, settings }));
	process.exit(0);
}

async function produce() {
	const producer = await peer.producer(variant);
	const jobs = (first, count, groups) =>
		Array.from({ length: count }, (_, i) => {
			const n = first + i;
			const group = groups > 0 ? `g${n % groups}` : undefined;
			return { data: { ...data, n, group }, group };
		});
	say('ready');
	for await (const line of createInterface({ input: process.stdin })) {
		const [command, ...words] = line.split(' ');
		const [first, count, groups] = words.map(Number);
		if (command === 'one') {
			const start = now();
			await producer.one({ data: { ...data, n: first, probe: true } });
			say('one', first, start, now());
		} else if (command === 'each') {
			for (const job of jobs(first, count, groups)) await producer.one(job);
			say('added', count);
		} else if (command === 'concurrently') {
			const remaining = jobs(first, count, 0).values();
			const call = async () => {
				for (const job of remaining) await producer.one(job);
			};
			await Promise.all(Array.from({ length: Number(words[2]) }, call));
			say('added', count);
		} else {
			await producer.many(jobs(first, count, groups));
			say('added', count);
		}
	}
	process.exit(0);
}

async function work() {
	let done = 0;
	let told = 0;
	let disorder = 0;
	const last = new Map();
	await peer.work(variant, ({ n, group, probe }) => {
		if (probe) say('job', n, now());
		done++;
		if (group === undefined) return;
		if (last.get(group) > n) disorder++;
		last.set(group, n);
	});
	setInterval(() => {
		if (done !== told) say('done', (told = done), disorder);
	}, 20);
	say('ready');
	process.stdin.resume().on('end', () => process.exit(0));
}

({ setup, produce, work })[role]().catch((error) => {
	console.error(error);
	process.exit(1);
});
