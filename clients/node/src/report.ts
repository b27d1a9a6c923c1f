// Reports the worker's status to the jobq.workers view, so that idle workers are visible too.

import { setTimeout as sleep } from 'timers/promises';
import type { Connection } from './connection';
import { arrayText } from './database';
import type { Slots } from './slots';

const LIBRARY_VERSION = '1.0.0-rc1';
const EVERY = 10000;
const ANSWER_WITHIN = 5000;
const LAST_WITHIN = 1000; // the end of the worker waits no longer for its last report

const REPORT = `SELECT FROM jobq.report_worker($1::text, $2::text::text[], $3::text::int[],
	$4::text, $5::text, $6::text::interval, $7::text::boolean)`;

export class Report {
	#connection;
	#name;
	#queues;
	#version;
	#changed = false; // the queues have changed since the last report
	#started = performance.now();
	#last = -Infinity;

	constructor(
		connection: Connection,
		name: string,
		queues: Slots[],
		version: string | undefined,
	) {
		this.#connection = connection;
		this.#name = name;
		this.#queues = queues;
		this.#version = version || null;
	}

	setQueues(queues: Slots[]): void {
		this.#queues = queues;
		this.#changed = true;
	}

	// During trouble there is no report, because its success would count as the end of the trouble.
	// A worker without queues is the exception: it has no claim that would reconnect.
	isDue(now: number): boolean {
		if (!this.#changed && now - this.#last < EVERY) return false;
		return this.#connection.problem === null || this.#queues.length === 0;
	}

	// Never throws: the next claim finds out what is wrong.
	async send(stopped = false) {
		this.#last = performance.now();
		this.#changed = false;
		const uptime = `${Math.round((this.#last - this.#started) / 1000)} s`;
		const values = [
			this.#name,
			arrayText(this.#queues.map((slots) => slots.name)),
			`{${this.#queues.map((slots) => slots.limit).join()}}`,
			`Node.js ${LIBRARY_VERSION}`,
			this.#version,
			uptime,
			String(stopped),
		];
		await this.#connection.query(REPORT, values, ANSWER_WITHIN).catch(() => {});
	}

	// Removes the worker from the view, if the server answers soon.
	async sendLast() {
		if (this.#last === -Infinity || this.#connection.problem !== null) return;
		await Promise.race([this.send(true), sleep(LAST_WITHIN, null, { ref: false })]);
	}
}
