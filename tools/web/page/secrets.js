// Masks passwords and other secrets in job data, in case someone else can see the screen. This is
// not access control: the browser receives the real values and reveals them on request.
//
// The Python library's Django admin pages also import masked(), so this module must stand alone.

export const MASK = '•••';

// Any kind of key, such as stripe_key, is assumed to be a secret, except for these.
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
	`(?!(${HARMLESS_KEY_KINDS})\\b)[a-z]{2,} key`,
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
const PAIR_KEY = /[[(]b?\\?["']([\w-]+)\\?["'], */g; // as in ('Authorization', 'Basic …')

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
		const words = keyToWords(key[1]);
		if (key.index < done || !isSecret(words)) continue;
		const start = key.index + key[0].length;
		const value = valueAt(text, start);
		if (!value || value.startsWith(MASK) || !isSecret(words, value)) continue;
		shown += text.slice(done, start) + MASK;
		done = start + value.length;
	}
	return shown + text.slice(done);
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

// Returns true for a string that names the secret after it, as in ["Authorization", "Basic …"],
// ["--password", "…"] or {"name": "API_KEY", "value": "…"}.
const namesSecret = (text) => /^[\w-]{1,50}$/.test(text) && isSecret(keyToWords(text), '0');

// Returns the state of an object or array that starts inside `parent`:
// - key, index: the current member's key, or the number of items before the current one
// - isSecret: everything in it is secret
// - isArguments: it holds positional arguments
// - afterName: it has just named a secret
function openContainer(bracket, parent, isSecret) {
	const isArray = bracket === '[';
	// Celery's body is [args, kwargs, options].
	const isCeleryArgs = parent.isBody && parent.index === 0;
	return {
		key: isArray ? null : '',
		index: 0,
		isSecret,
		isBody: isArray && parent.key === 'body',
		isArguments: isArray && (parent.key === 'args' || isCeleryArgs || parent.isArguments),
		afterName: false,
	};
}

// Returns true if a container's current value is secret, given its JSON text.
function holdsSecret({ key, isSecret: isInSecret, afterName }, json) {
	if (isInSecret || (afterName && (key === null || /^value$/i.test(key)))) return true;
	return Boolean(key) && isSecret(keyToWords(key), json);
}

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
	const open = [{ key: null }];
	return json.replace(JSON_PART, (part, text, end) => {
		const inner = open.at(-1);
		let shown = text ? maskedString(part, text, end) : part;
		if (end === '":') {
			inner.key = text;
		} else if (part === '}' || part === ']') {
			if (open.length > 1) open.pop();
		} else {
			const isHidden = holdsSecret(inner, part);
			const isName = !isHidden && Boolean(text) && namesSecret(text);
			if (part === '{' || part === '[') open.push(openContainer(part, inner, isHidden));
			else if (isHidden || (inner.isArguments && text && !(end && isHarmlessArgument(text))))
				shown = MASK;
			if (inner.key === null || /^(key|name)$/i.test(inner.key)) inner.afterName = isName;
			inner.index++;
		}
		return shown === part ? part : label(shown, part);
	});
}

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
