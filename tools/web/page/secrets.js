// Masks passwords and other secrets in job data, in case someone else can see the screen. This is
// not access control: the browser receives the real values and reveals them on request.
//
// The Python library's Django admin pages also import masked(), so this module must stand alone.

export const MASK = '•••';

// Patterns for keys that hold secrets. Most are based on the lists that Sentry and Django use.
const SECRET_KEY_PATTERNS = [
	'[a-z]*(password|passwd|secret|token)',
	'pass|pwd|passphrase|passcode|otp|credential|signature',
	'auth|authori[sz]ation|authentication|bearer|jwt|csrf|xsrf',
	'cookie|session$|session ?id|phpsessid',
	'(api|access|app|auth|encryption|license|master|private|secret|session|signing|ssh) ?key',
	'credit ?card|card ?number|cvc|cvv|ssn',
	'(kw)?argsrepr', // Celery headers that contain a repr() of the task's arguments
];

// Keys ending in these words, such as token_count, hold metadata rather than the secret itself.
const METADATA_SUFFIX =
	/ (at|budget|count|error|exception|length|limit|method|name|rate|ttl|type|usage)s?$/;

const HAS_SECRET = new RegExp(`\\b(${SECRET_KEY_PATTERNS.join('|')})s?\\b`);

// Turns X-API-Key, xAPIKey and x_api_key2 into "x api key".
const keyToWords = (key) =>
	(key.match(/[A-Z]+(?![a-z])|[A-Z]?[a-z]+/g) ?? []).join(' ').toLowerCase();

// As an exception, a small integer under a "tokens" key is assumed to be a count.
const isSecret = (words, value = '') =>
	HAS_SECRET.test(words) &&
	!METADATA_SUFFIX.test(words) &&
	!(/\btokens\b/.test(words) && /^\d{1,9}$/.test(value));

// Matches the password after "://user:", but not the port after "://host:". The @ is optional,
// because the text may have been truncated.
const URL_PASSWORD = /(:\\?\/\\?\/[^\s:/"[]*:)(?!\d{1,5}\b(?![^\s"/]*@))([^\s"@]+(?:@[^\s"@/]*)*)/g;
const BEARER = /\b(Bearer )[\w.~+/=-]{8,}/g;
const SQL_PASSWORD = /\b(password\s+)(?:E'(?:[^'\\]|\\.|'')*|'(?:[^']|'')*)'?/gi;
const KEY = /(?<![\w-])([\w-]+)\\?["']?[\])]? ?(?:=>|=|:(?!:)) */g;

// Matches a value in free text: a quoted string, a bracketed expression, or a single word
// optionally preceded by an HTTP authentication scheme.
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

// Masks URL and SQL passwords, bearer tokens, and secrets in key=value or "key": "value" pairs.
function maskedText(original) {
	const text = original
		.replace(URL_PASSWORD, (_, user, rest) => user + MASK + (/@[^@]*$/.exec(rest)?.[0] ?? ''))
		.replace(SQL_PASSWORD, `$1${MASK}`)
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

// Like maskedText(), but for JSON text, which may be truncated. If a secret key holds an object or
// array, every value inside it is masked.
function maskedJson(json) {
	let depth = 0;
	let secret = null; // depth of the secret key that we're currently inside, or null
	let counts = false; // true if a small integer under that key is just a count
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
		// Truncation may have left an incomplete escape sequence, which wouldn't parse.
		const string = JSON.parse(`"${end ? text : text.replace(/\\+u\w{0,3}$/, '')}"`);
		const shown = maskedText(string);
		return shown === string ? part : JSON.stringify(shown).slice(0, -1) + end;
	});
}

// The columns in read.sql that can contain secrets.
const JSON_COLUMNS = ['payload', 'headers', 'result', 'progress', 'fields'];
const TEXT_COLUMNS = [
	'error',
	'message',
	'detail',
	'unique_key',
	'pause_reason',
	'sql',
	'notice',
	'warning',
];

// Returns a copy of a result row with its secrets masked. The original is kept in `unmasked`.
export function masked(row) {
	const shown = { ...row, unmasked: row };
	for (const [column, value] of Object.entries(row)) {
		if (value?.[0]?.constructor === Object) shown[column] = value.map(masked);
		else if (value && JSON_COLUMNS.includes(column)) shown[column] = maskedJson(value);
		else if (value && TEXT_COLUMNS.includes(column)) shown[column] = maskedText(value);
	}
	// error_kind is used in URLs and as a server-side filter, where a masked value wouldn't match.
	// If it might contain a secret, or is empty and so would be left out, use its hash instead.
	const kind = row.error_kind;
	if (kind === '' || (kind && (shown.error !== row.error || maskedText(kind) !== kind)))
		shown.error_kind = row.error_hash;
	return shown;
}
