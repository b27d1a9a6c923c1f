// One statement of the worker, as an object that pg can run. It asks for no description of the
// columns, and leaves the values as the text that the server has sent. So pg has less to do between
// the answer to a claim and the start of the handler.
'use strict';

class Statement {
	#text;
	#values;
	#rows = [];

	// callback(error, rows) is called after the commit. pg replaces it for its query_timeout.
	constructor(text, values, callback) {
		this.#text = text;
		this.#values = values.map((value) => (value == null ? null : String(value)));
		this.callback = callback;
	}

	submit(connection) {
		connection.stream.cork();
		try {
			connection.parse({ text: this.#text });
			connection.bind({ values: this.#values });
			connection.execute({});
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

// Runs a statement, and returns what read(rows) returns.
function ask(client, text, values, read) {
	return new Promise((resolve, reject) => {
		const answered = (refusal, rows) => {
			try {
				if (refusal) reject(refusal);
				else resolve(read(rows));
			} catch (error) {
				reject(error);
			}
		};
		client.query(new Statement(text, values, answered));
	});
}

module.exports = { ask };
