// Payload search syntax. A query is a list of field:value terms, a JSON containment pattern, or
// plain text.

import { h } from './dom.js';
import { code } from './components.js';

// Matches a dotted path, a colon, and a word or quoted string, but not a URL or a time of day.
const TERM = /(?!\d+:)([\p{L}\d_$][\p{L}\d_$.-]*): ?(?:"([^"]*)"|(?![/:])([^\s"]+))(?:\s+|$)/guy;

function parseJson(text) {
	try {
		return JSON.parse(text);
	} catch {
		return undefined;
	}
}

// Parses field:value terms into an object. Returns null if the text contains anything else, or
// repeats a path.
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

// Describes how a query was interpreted, such as "payload field customerId is 42".
export function describePayloadFilter(typed) {
	const { has, has_text, has_fields } = payloadFilter(typed);
	if (has) return `payload contains ${has}`;
	if (has_text) return `payload or SQL contains the text “${has_text}”`;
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
