// A lightweight pg query object. It skips column descriptions and leaves values as text, which
// reduces the latency between claiming a job and starting its handler. With ordinary queries, a
// worker with small claims uses 40% more CPU.
//
// pg documents submit(), but not the response callbacks, which pg-cursor also relies on. The test
// "a direct connection prepares the frequent statements" detects changes to them.
'use strict';

// Sends a command without parameters, and does not wait for the response.
function pipeline(connection, text) {
	connection.parse({ text });
	connection.bind({});
	connection.execute({});
}

class Statement {
	#text;
	#name;
	#isPrepared;
	#setsIsolation;
	#values;
	#rows = [];

	// callback(error, rows) is called after the commit. pg replaces it for its query_timeout.
	constructor({ text, name = '', isPrepared = false, setsIsolation = false }, values, callback) {
		this.#text = text;
		this.#name = name;
		this.#isPrepared = isPrepared;
		this.#setsIsolation = setsIsolation;
		this.#values = values.map((value) => (value == null ? null : String(value)));
		this.callback = callback;
	}

	submit(connection) {
		connection.stream.cork();
		try {
			if (this.#setsIsolation) pipeline(connection, 'BEGIN ISOLATION LEVEL READ COMMITTED');
			if (!this.#isPrepared) {
				// After an error, the name can be taken or not.
				if (this.#name) connection.close({ type: 'S', name: this.#name });
				connection.parse({ text: this.#text, name: this.#name });
			}
			connection.bind({ statement: this.#name, values: this.#values });
			connection.execute({});
			if (this.#setsIsolation) pipeline(connection, 'COMMIT');
			connection.sync();
		} finally {
			connection.stream.uncork();
		}
	}

	handleDataRow({ fields }) {
		this.#rows.push(fields);
	}

	// The commit comes after this, and can still fail.
	handleCommandComplete() {}

	handleReadyForQuery() {
		this.callback(null, this.#rows);
	}

	handleError(error) {
		this.callback(error);
	}
}

// Runs a statement, and returns what read(rows) returns. The statement is { text }, or else
// { text, name, isPrepared } if the session is to keep it. With setsIsolation, it runs in an
// explicit READ COMMITTED transaction, which the caller must roll back after an error.
function ask(client, statement, values, read) {
	return new Promise((resolve, reject) => {
		const answered = (refusal, rows) => {
			try {
				if (refusal) reject(refusal);
				else resolve(read(rows));
			} catch (error) {
				reject(error);
			}
		};
		client.query(new Statement(statement, values, answered));
	});
}

module.exports = { ask };
