// Masks passwords and other secrets in job data, in case someone else can see the screen. This is
// not access control: the browser receives the real values and reveals them on request.
//
// The Python library's Django admin pages also import masked(), so this module must stand alone.

export const MASK = '•••';

// Any other kind of key, such as stripe_key, is a secret if its value looks like a token.
const HARMLESS_KEY_KINDS =
	'cache|dedup|dedupe|duplicate|file|foreign|group|idempotency|issue|lock|object|partition|' +
	'primary|project|public|routing|shard|sort|storage|unique';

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
const HAS_OTHER_KEY = new RegExp(`\\b(?!(${HARMLESS_KEY_KINDS})\\b)[a-z]{2,} keys?\\b`);

// Turns X-API-Key, xAPIKey and x_api_key2 into "x api key".
const keyToWords = (key) =>
	(key.match(/[A-Z]+(?![a-z])|[A-Z]?[a-z]+/g) ?? []).join(' ').toLowerCase();

// Returns true for a long string that isn't plain words or a file name, or starts like sk_live_….
// The value includes any quotes. If the closing one was cut off, we have to assume the worst.
function looksLikeToken(value) {
	const [, opening, text, closing] = /^(b?\\?["'])?(.*?)(\\?["'])?$/s.exec(value);
	if ((opening && !closing) || /^[rs]k[_-]/.test(text)) return true;
	return /^\S{16,}$/.test(text) && !/^[a-z_./-]+$|^\d+$|\.[a-z][a-z\d]{1,3}$/.test(text);
}

// Returns true if a key's value is secret or, without a value, if it could be. As an exception, a
// small integer under a "tokens" key is assumed to be a count.
function isSecret(key, value) {
	const words = keyToWords(key);
	if (METADATA_SUFFIX.test(words)) return false;
	if (HAS_SECRET.test(words)) return !(/\btokens\b/.test(words) && /^\d{1,9}$/.test(value));
	return HAS_OTHER_KEY.test(words) && (!value || looksLikeToken(value));
}

// Matches the password after "://user:", but not the port after "://host:". The @ is optional,
// because the text may have been truncated.
const URL_PASSWORD = /(:\\?\/\\?\/[^\s:/"[]*:)(?!\d{1,5}\b(?![^\s"/]*@))([^\s"@]+(?:@[^\s"@/]*)*)/g;
const BEARER = /\b(Bearer )[\w.~+/=-]{8,}/g;
const SQL_PASSWORD = /\b(password\s+)(?:''.*?'(?=')|E'(?:[^'\\]|\\.|'')*|'(?:[^']|'')*)'?/gi;
const KEY = /(?<![\w-])([\w-]+)\\?["']?[\])]? ?(?:=>|=|:(?!:)) */g;
// Matches the start of ('Authorization', 'Basic …'), but not of ('auth', retries=3).
const PAIR_KEY = /[[(]b?\\?["']([\w-]+)\\?["'], *(?! |[\w-]+=)/g;
const ERROR_NAME = /^([A-Z][a-z]+)+: /; // as in "NoSuchKey: …"

// Matches a value in free text: a quoted string, the start of a bracketed expression, or a single
// word optionally preceded by an HTTP authentication scheme.
const VALUE = new RegExp(
	[
		/\\".*?(?:(?<!\\)\\"|$)/,
		/b?(["'])(?:(?!\1)[^\\\n]|\\.)*\1?/,
		/(?<bracket>[[{]|\w*\()/,
		/(?:(?:Api-?Key|Basic|Bearer|Bot|JWT|Negotiate|Token) )?(?:[^\s"'&,;)}]|; (?=[\w-]+=))+/,
	]
		.map((form) => form.source)
		.join('|'),
	'imy',
);

const BRACKET_OR_QUOTED = /([[{(])|([\]})])|\\.|(["'])(?:(?!\3)[^\\]|\\.)*\3?/g;

// Returns the value at a position in free text. A bracketed one includes any nested brackets.
function valueAt(text, start) {
	VALUE.lastIndex = start;
	const value = VALUE.exec(text);
	if (!value?.groups.bracket) return value?.[0];
	const rest = text.slice(start);
	let depth = 0;
	for (const { 1: opening, 2: closing, index } of rest.matchAll(BRACKET_OR_QUOTED)) {
		if (opening) depth++;
		else if (closing && --depth === 0) return rest.slice(0, index + 1);
	}
	return rest;
}

// Masks URL and SQL passwords, bearer tokens, and secrets in key=value or "key": "value" pairs.
function maskedText(original) {
	const text = original
		.replace(URL_PASSWORD, (_, user, rest) => user + MASK + (/@[^@]*$/.exec(rest)?.[0] ?? ''))
		.replace(SQL_PASSWORD, `$1${MASK}`)
		.replace(BEARER, `$1${MASK}`);
	let shown = '';
	let done = 0;
	const keys = [...text.matchAll(KEY), ...text.matchAll(PAIR_KEY)];
	for (const key of keys.sort((a, b) => a.index - b.index)) {
		const start = key.index + key[0].length;
		if (start < done || !isSecret(key[1])) continue;
		if (ERROR_NAME.test(key[0]) && !HAS_SECRET.test(keyToWords(key[1]))) continue;
		const value = valueAt(text, start);
		if (!value || value.startsWith(MASK) || !isSecret(key[1], value)) continue;
		shown += text.slice(done, start) + MASK;
		done = start + value.length;
	}
	return shown + text.slice(done);
}

// Matches a comment, a quoted name, or any kind of string, which may be truncated.
const SQL_PART = new RegExp(
	[
		/--.*|\/\*[^]*?(?:\*\/|$)|"[^"]*"/,
		/(\$(?:[a-z_]\w*)?\$)([^]*?)(\1|$)/,
		/\bE'(?:[^'\\]|\\.|'')*'?|'(?:[^']|'')*'?/,
	]
		.map((form) => form.source)
		.join('|'),
	'gi',
);
// These match what names the literal that follows, as in token = '…', PASSWORD '…' or 'token', '…'.
const SQL_KEYS = [
	/([\w-]+)["']?\s*(?:(?:=>|:?=|\sTO\s)\s*(?:[\w.]*\(\s*)*)?$/i,
	/([\w-]+)',\s*(?:[\w.]*\(\s*)*$/,
	/(\w+)\s+(?:constant\s+)?(?:text|varchar[\d()]*)\s*(?::?=|default)\s*$/i,
];

// Like maskedText(), but only for literals and comments, so that a.token = b.token stays readable.
function maskedSql(sql) {
	let secretEnd = -1;
	return sql.replace(SQL_PART, (part, tag, body, closingTag, position) => {
		const before = sql.slice(Math.max(0, position - 100), position);
		if (tag && /\b(do|as|plpgsql)\s*$/i.test(before)) return tag + maskedSql(body) + closingTag;
		if (/^[-/"]/.test(part)) return maskedText(part);
		const keys = SQL_KEYS.map((pattern) => pattern.exec(before)?.[1] ?? '');
		const continuesSecret =
			secretEnd >= 0 && /^\s*\|\|\s*$/.test(sql.slice(secretEnd, position));
		if (!continuesSecret && !keys.some((key) => isSecret(key, part))) return maskedText(part);
		secretEnd = position + part.length;
		return MASK;
	});
}

const JSON_PART = /"((?:[^"\\]|\\.)*)("?:?)|[{}[\]]|[^\s,{}[\]"]+/g;

// Positional arguments have no names to go by, so their strings are masked unless they are clearly
// harmless: a number, a date or time, a UUID or an email address.
const HARMLESS_ARGUMENTS = [
	/^\d{1,12}$/,
	/^\d{4}-\d\d-\d\d[\d :.TZ+-]*$/,
	/^[\da-f]{8}(-[\da-f]{4}){3}-[\da-f]{12}$/,
	/^[\w.+-]+@[\w.-]+\.[a-z]+$/,
];
const isHarmlessArgument = (text) => HARMLESS_ARGUMENTS.some((form) => form.test(text));

// Returns the values in JSON text, which may be truncated, by their position. Each has:
// - part, text: its first token, and its contents if it is a string
// - parent, index, key: where it is. An array's items have the array's key.
// - items, isClosed: its members or items, and whether its closing bracket is there
function jsonValues(json) {
	const values = new Map();
	let parent = { key: '', items: [] };
	let key = '';
	for (const { 0: part, 1: text, 2: end, index: position } of json.matchAll(JSON_PART)) {
		if (end === '":') {
			key = text;
		} else if (part === '}' || part === ']') {
			parent.isClosed = true;
			key = parent.key;
			parent = parent.parent ?? parent;
		} else {
			const value = { part, text, parent, index: parent.items.length, key, items: [] };
			parent.items.push(value);
			values.set(position, value);
			if (part === '{' || part === '[') parent = value;
		}
	}
	return values;
}

// Returns true if a payload is, or may be the start of, a Django task's {args, kwargs} or a Celery
// message. Celery's body is [args, kwargs, options], or an object in its older protocol.
function isTask({ items }) {
	const hasKwargs = (members) => members.some(({ key }) => key === 'kwargs');
	if (items[0]?.key !== 'body')
		return hasKwargs(items) || items.every(({ key }) => key === 'args');
	const [body] = items;
	if (body.part === '{') return hasKwargs(body.items) || !body.isClosed;
	return body.items[1] ? body.items[1].part === '{' : !body.isClosed;
}

// Returns true for the array of positional arguments in a task, or an array inside that one.
const isArguments = ({ part, key, parent, index }) =>
	part === '[' &&
	(key === 'args' ||
		parent.isArguments ||
		(key === 'body' && parent.part === '[' && index === 0));

// Returns the neighbors that may name a value, as in {"name": "API_KEY", "value": "…"},
// ["--password", "…"] or ["Authorization", "Basic …"].
function namesOf({ part, key, parent, index }) {
	if (parent.part === '{')
		return /^value$/i.test(key) ? parent.items.filter((m) => /^(key|name)$/i.test(m.key)) : [];
	const previous = parent.items[index - 1];
	// "fields": ["password", "last_login"] is a list of words rather than a pair.
	const isWordList = parent.parent?.part === '{' && /^"[a-z_]+"$/.test(part);
	const isPair = index === 1 && parent.items.length === 2 && !isWordList;
	return isPair || previous?.text?.startsWith('-') ? [previous] : [];
}

const holdsSecret = (value) =>
	value.parent.isSecret ||
	isSecret(value.key, value.part) ||
	namesOf(value).some(
		({ text = '' }) => /^[\w-]{1,50}$/.test(text) && isSecret(text, value.part),
	);

// Masks the secrets inside a JSON string. `end` is empty if the string was truncated.
function maskedString(part, text, end) {
	// Truncation may have left an incomplete escape sequence, which wouldn't parse.
	const string = JSON.parse(`"${end ? text : text.replace(/\\+u\w{0,3}$/, '')}"`);
	const shown = maskedText(string);
	return shown === string ? part : JSON.stringify(shown).slice(0, -1) + end;
}

// Like maskedText(), but for JSON text, which may be truncated. If a secret key holds an object or
// array, every value inside it is masked. label(shown, original) can alter each masked part.
function maskedJson(json, label = (shown) => shown) {
	const values = jsonValues(json);
	const [root] = values.values();
	const hasArguments = root?.part === '{' && isTask(root);
	return json.replace(JSON_PART, (part, text, end, position) => {
		const value = values.get(position);
		let shown = text ? maskedString(part, text, end) : part;
		if (part === '{' || part === '[') {
			value.isSecret = holdsSecret(value);
			value.isArguments = hasArguments && isArguments(value);
		} else if (value) {
			const isArgument = value.parent.isArguments && text;
			if (holdsSecret(value) || (isArgument && !(end && isHarmlessArgument(text))))
				shown = MASK;
		}
		return shown === part ? part : label(shown, part);
	});
}

// What an edited payload may have in place of a JSON value: a mask, or one of Python's floats.
const NOT_JSON = new RegExp(`${MASK}\\d*|NaN|-?Infinity`, 'g');

// Masks JSON for editing. The masks are numbered, so that each still stands for its own value if it
// is moved. restore() puts the secrets back into the edited text.
export function maskedForEditing(json) {
	const originals = new Map();
	const text = maskedJson(json, (shown, original) => {
		const numbered = shown.replace(MASK, `${MASK}${originals.size + 1}`);
		originals.set(numbered, original);
		return numbered;
	});
	const restore = (edited) =>
		edited.replace(JSON_PART, (part) => {
			if (originals.has(part)) return originals.get(part);
			if (!part.includes(MASK) || json.includes(part)) return part;
			// A missing quote pulls a mask into a string, so report invalid JSON first.
			JSON.parse(edited.replace(NOT_JSON, (token) => '0'.padEnd(token.length)));
			throw new Error(`${part} contains a mask. Type the whole value, or leave it as it was`);
		});
	return { text, restore };
}

// The columns in read.sql that can contain secrets.
const JSON_COLUMNS = ['payload', 'headers', 'result', 'progress', 'fields'];
const TEXT_COLUMNS = [
	'error',
	'message',
	'detail',
	'unique_key',
	'pause_reason',
	'notice',
	'warning',
];

// Returns a copy of a result row with its secrets masked. The original is kept in `unmasked`.
export function masked(row) {
	const shown = { ...row, unmasked: row };
	for (const [column, value] of Object.entries(row)) {
		if (value?.[0]?.constructor === Object) shown[column] = value.map(masked);
		else if (value && JSON_COLUMNS.includes(column)) shown[column] = maskedJson(value);
		else if (value && column === 'sql') shown[column] = maskedSql(value);
		else if (value && TEXT_COLUMNS.includes(column)) shown[column] = maskedText(value);
	}
	// error_kind is used in URLs and as a server-side filter, where a masked value wouldn't match.
	// If it might contain a secret, or is empty and so would be left out, use its hash instead.
	const kind = row.error_kind;
	if (kind === '' || (kind && (shown.error !== row.error || maskedText(kind) !== kind)))
		shown.error_kind = row.error_hash;
	return shown;
}
