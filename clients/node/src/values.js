// Validates arguments and converts them to text for the server. Each function throws a TypeError
// that names the invalid option. Validation happens here because a server error would abort the
// application's transaction, and String() accepts anything.
'use strict';

const { inspect, types } = require('util');
const { arrayText } = require('./database');

// A test runner can have its own class Error, which the errors of Node.js are no instances of.
const isError = (value) => value instanceof Error || types.isNativeError(value);

function refuse(value, option, wanted) {
	throw new TypeError(`${option} must be ${wanted}, not ${inspect(value, { depth: 0 })}`);
}

// Throws if there is an option in the object. known lists the right names.
function refuseUnknown(options, known) {
	const [option] = Object.keys(options);
	if (option !== undefined) throw new TypeError(`unknown option "${option}"; known are ${known}`);
}

function text(value, option) {
	if (typeof value === 'string') {
		return value.includes('\0') ? refuse(value, option, 'free of NUL characters') : value;
	}
	if (Number.isFinite(value) || typeof value === 'bigint') return String(value);
	return refuse(value, option, 'a string or a number');
}

function integer(value, option) {
	if (Number.isInteger(value) || typeof value === 'bigint') return String(value);
	if (typeof value === 'string' && /^-?\d+$/.test(value)) return value;
	return refuse(value, option, 'an integer');
}

// The id of a job. It can be null, which findJob() returns if there is no such job.
const jobId = (value) => (value === null ? null : integer(value, 'the id of a job'));

function boolean(value, option) {
	return typeof value === 'boolean' ? String(value) : refuse(value, option, 'true or false');
}

// A number is a number of milliseconds, a string is an interval of PostgreSQL.
function interval(value, option) {
	if (Number.isFinite(value)) return `${value} ms`;
	if (typeof value !== 'string' || value === '') {
		refuse(value, option, "an interval such as '30 s', or a number of ms");
	}
	// PostgreSQL would take such a string, for example from the environment, as seconds.
	if (Number(value)) {
		throw new TypeError(`${option} '${value}' has no unit: add one, or pass a number of ms`);
	}
	return value;
}

function time(value, option) {
	if (typeof value === 'string') return value;
	return value?.toJSON?.() ?? refuse(value, option, 'a Date or a string');
}

// The reverse of time(), for a nullable timestamp in the server's JSON.
const dateOf = (value) => value && new Date(value);

// Returns the function for an array whose elements are null or as element() wants them.
const arrayOf = (element) => (values, option) => {
	if (!Array.isArray(values)) refuse(values, option, 'an array');
	const each = `each of ${option}`;
	return arrayText(values.map((value) => (value === null ? null : element(value, each))));
};

module.exports = {
	isError,
	refuse,
	refuseUnknown,
	text,
	integer,
	jobId,
	boolean,
	interval,
	time,
	dateOf,
	arrayOf,
};
