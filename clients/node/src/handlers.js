// Selects a job's handler. See "How a handler is chosen" in doc/reference/workers.md.
'use strict';

// A redriven job has an origin, too, but that is the job itself.
function reportsDeath(run) {
	const origin = run.headers?.jobq_origin;
	return Boolean(origin) && String(origin.job_id) !== run.id && origin.queue !== run.queueName;
}

class Handlers {
	#byQueue = new Map();
	#firstQueue = new Map(); // for which each name was declared

	add(definition) {
		const { queue, name } = definition;
		if (!this.#byQueue.has(queue)) this.#byQueue.set(queue, new Map());
		this.#byQueue.get(queue).set(name, definition);
		if (!this.#firstQueue.has(name)) this.#firstQueue.set(name, queue);
	}

	get all() {
		return [...this.#byQueue.values()].flatMap((byName) => [...byName.values()]);
	}

	// Without a queue, returns the first definition of this name.
	get(name, queue = this.#firstQueue.get(name)) {
		return this.#byQueue.get(queue)?.get(name);
	}

	// A job that reports a death has the name of the dead job, but must not do its work.
	of(run) {
		const own = this.#byQueue.get(run.queueName);
		const named = own?.get(run.name);
		if (named) return named;
		if (reportsDeath(run)) return own?.size === 1 ? [...own.values()][0] : own?.get('*');
		return this.get(run.name) ?? own?.get('*') ?? this.get('*');
	}
}

module.exports = { Handlers };
