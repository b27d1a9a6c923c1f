// The syntax of payload searches: field:value terms, a JSON value to contain, or plain text.

import { h } from './dom.js';
import { code } from './components.js';

// A dotted path, a colon, and a word or quoted string. A URL or a time of day is not a term.
const TERM = /(?!\d+:)([\p{L}\d_$][\p{L}\d_$.-]*): ?(?:"([^"]*)"|(?![/:])([^\s"]+))(?:\s+|$)/guy;

function parseJson(text) {
	try {
		return JSON.parse(text);
	} catch {
		return undefined;
	}
}

// Returns the fields as an object, or null unless the whole text consists of terms with different
// paths.
function parseFields(text) {
	const terms = [...text.matchAll(TERM)];
	const fields = new Map(terms.map(([, path, quoted, word]) => [path, quoted ?? word]));
	const complete = terms.map(([term]) => term).join('') === text && fields.size === terms.length;
	return complete ? Object.fromEntries(fields) : null;
}

// Converts what the user typed to arguments for the list_jobs statement. JSON is passed on as text,
// so that large numbers are not rounded.
export function payloadFilter(typed = '') {
	const text = typed.trim();
	if (!text) return {};
	const json = parseJson(text);
	if (json instanceof Object) return { has: text };
	if (json && typeof json === 'string') return { has_text: json };
	const fields = parseFields(text);
	return fields ? { has_fields: fields } : { has_text: text };
}

// Says how a search was understood, such as "payload field customerId is 42".
export function describePayloadFilter(typed) {
	const { has, has_text, has_fields } = payloadFilter(typed);
	if (has) return `payload contains ${has}`;
	if (has_text) return `payload contains the text “${has_text}”`;
	return Object.entries(has_fields ?? {})
		.map(([path, value]) => `payload field ${path} is ${value}`)
		.join(' and ');
}

export const syntaxHelp = () =>
	h(
		'p',
		{ class: 'help' },
		'Match payload fields with ',
		code('customerId:42'),
		', ',
		code('user.name:"Ada L"'),
		' or ',
		code('{"tags": ["vip"]}'),
		'. Anything else, or ',
		code('"quoted text"'),
		', matches part of any value.',
	);
