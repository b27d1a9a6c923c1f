// Hides passwords and the like in the content of jobs. This protects a screen that others can see.
// It is no privilege: the browser has the values, and shows them on request.

export const MASK = '•••';

// The words of a key whose value is a secret. Most are from the lists of Sentry and Django.
const SECRET_KEY_PATTERNS = [
	'[a-z]*(password|passwd|secret|token)',
	'pass|pwd|passphrase|passcode|otp|credential|signature',
	'auth|authori[sz]ation|authentication|bearer|jwt|csrf|xsrf',
	'cookie|session$|session ?id|phpsessid',
	'(api|access|app|auth|encryption|license|master|private|secret|session|signing|ssh) ?key',
	'credit ?card|card ?number|cvc|cvv|ssn',
	'(kw)?argsrepr', // Celery's headers that repeat a task's arguments in Python syntax
];

// A key that ends in one of these words only says something about a secret, as token_count does.
const METADATA_SUFFIX =
	/ (at|budget|count|error|exception|length|limit|method|name|rate|ttl|type|usage)s?$/;

const HAS_SECRET = new RegExp(`\\b(${SECRET_KEY_PATTERNS.join('|')})s?\\b`);

// Turns X-API-Key, xAPIKey and x_api_key2 into "x api key".
const keyToWords = (key) =>
	(key.match(/[A-Z]+(?![a-z])|[A-Z]?[a-z]+/g) ?? []).join(' ').toLowerCase();

// A small number of "tokens" is a count.
const isSecret = (words, value = '') =>
	HAS_SECRET.test(words) &&
	!METADATA_SUFFIX.test(words) &&
	!(/\btokens\b/.test(words) && /^\d{1,9}$/.test(value));

// What follows "://name:" is a port or a password. The text can be cut off before the @.
const URL_PASSWORD = /(:\\?\/\\?\/[^\s:/"[]*:)(?!\d{1,5}\b(?![^\s"/]*@))([^\s"@]+(?:@[^\s"@/]*)*)/g;
const BEARER = /\b(Bearer )[\w.~+/=-]{8,}/g;
const KEY = /(?<![\w-])([\w-]+)\\?["']?[\])]? ?(?:=>|=|:(?!:)) */g;

// A value in a text is in quotes, in brackets, or one word after the optional scheme of HTTP.
const VALUE = new RegExp(
	[
		/\\".*?(?:(?<!\\)\\"|$)/,
		/b?(["'])(?:(?!\1)[^\\\n]|\\.)*\1?/,
		/\[[^\]]*\]?|\{[^}]*\}?|\w*\([^)]*\)?/,
		/(?:(?:Api-?Key|Basic|Bearer|Bot|JWT|Negotiate|Token) )?(?:[^\s"'&,;)}]|; (?=[\w-]+=))+/,
	]
		.map((form) => form.source)
		.join('|'),
	'imy',
);

// Hides the passwords of URLs in any text, and the values in key=value and "key": "value".
function maskedText(original) {
	const text = original
		.replace(URL_PASSWORD, (_, user, rest) => user + MASK + (/@[^@]*$/.exec(rest)?.[0] ?? ''))
		.replace(BEARER, `$1${MASK}`);
	let shown = '';
	let done = 0;
	for (const key of text.matchAll(KEY)) {
		const words = keyToWords(key[1]);
		if (key.index < done || !isSecret(words)) continue;
		const start = key.index + key[0].length;
		VALUE.lastIndex = start;
		const value = VALUE.exec(text)?.[0];
		if (!value || value.startsWith(MASK) || !isSecret(words, value)) continue;
		shown += text.slice(done, start) + MASK;
		done = start + value.length;
	}
	return shown + text.slice(done);
}

// The same for the text of a JSON value, which can be cut off. If a secret is an object or an
// array, this hides all values in it.
function maskedJson(json) {
	let depth = 0;
	let secret = null; // the depth of the key whose value is hidden now
	let counts = false; // whether a small number under this key is shown
	const parts = /"((?:[^"\\]|\\.)*)("?:?)|[{}[\]]|[^\s,{}[\]"]+/g;
	return json.replace(parts, (part, text, end) => {
		if (end === '":') {
			if (secret === null || depth <= secret) {
				secret = isSecret(keyToWords(text)) ? depth : null;
				counts = !isSecret(keyToWords(text), '0');
			}
		} else if (part === '{' || part === '[') {
			depth++;
		} else if (part === '}' || part === ']') {
			depth--;
			if (depth < secret) secret = null;
		} else if (secret !== null) {
			return depth === secret && counts && /^\d{1,9}$/.test(part) ? part : MASK;
		}
		if (!text) return part;
		// A cut can leave half of an escape sequence.
		const string = JSON.parse(`"${end ? text : text.replace(/\\+u\w{0,3}$/, '')}"`);
		const shown = maskedText(string);
		return shown === string ? part : JSON.stringify(shown).slice(0, -1) + end;
	});
}

// The columns of read.sql that have content.
const JSON_COLUMNS = ['payload', 'headers', 'result', 'progress', 'fields'];
const TEXT_COLUMNS = ['error', 'message', 'detail', 'unique_key', 'pause_reason'];

// Returns a row of an answer with its secrets hidden. Its member "unmasked" is the row as it came.
export function masked(row) {
	const shown = { ...row, unmasked: row };
	for (const [column, value] of Object.entries(row)) {
		if (value?.[0]?.constructor === Object) shown[column] = value.map(masked);
		else if (value && JSON_COLUMNS.includes(column)) shown[column] = maskedJson(value);
		else if (value && TEXT_COLUMNS.includes(column)) shown[column] = maskedText(value);
	}
	// A kind of error goes into addresses and back to the server, where a mask would find nothing.
	const kind = row.error_kind;
	if (kind && (shown.error !== row.error || maskedText(kind) !== kind))
		shown.error_kind = row.error_hash;
	return shown;
}
