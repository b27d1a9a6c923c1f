// @ts-check
// Shows and edits the values that the Python library stores as one string, because jsonb would
// reorder their keys or reject a NUL or NaN in them. A Django task's arguments and result, and a
// Celery header, are then stored as {"text": JSON}, and a Celery body as base64.
//
// jobq._unwrapped() reads the same forms for lists and searches. The Django admin pages also import
// unwrapped(), so this module must stand alone.

/** @typedef {any} Tree A parsed JSON value in which each key and scalar is its own JSON text. */
/** @typedef {{ path: string[], text: string, isBase64?: boolean }} WrappedPart */

const JSON_TOKEN = /("(?:[^"\\]|\\.)*")(\s*:)?|[^\s,:{}[\]"]+/g;
const NON_FINITE = /^(NaN|-?Infinity)$/;
const DJANGO_CALL = /^\{\s*"(args":\s*\[|kwargs":\s*\{)/;
const MAX_INDENTED_DEPTH = 12; // indentation could inflate a deeper value a thousandfold

/**
 * Parses Python's JSON without rounding a number or moving a key. Throws if it is invalid.
 * @type {(json: string) => Tree}
 */
function parseTree(json) {
	// Validate the original text first, so that an error has the right position.
	JSON.parse(json.replace(JSON_TOKEN, (t) => (NON_FINITE.test(t) ? '0'.padEnd(t.length) : t)));
	return JSON.parse(
		json.replace(
			JSON_TOKEN,
			(token, string, colon = '') =>
				JSON.stringify(string ? JSON.stringify(JSON.parse(string)) : token) + colon,
		),
	);
}

/** @type {(tree: Tree, indent?: number) => string} */
const treeToJson = (tree, indent) =>
	JSON.stringify(tree, null, indent).replace(/"(?:[^"\\]|\\.)*"/g, (text) => JSON.parse(text));

/** @type {(tree: Tree) => boolean} */
const isObject = (tree) => tree instanceof Object && !Array.isArray(tree);

/** @type {(tree: Tree, depth: number) => boolean} */
const isDeeperThan = (tree, depth) =>
	tree instanceof Object &&
	(depth === 0 || Object.values(tree).some((item) => isDeeperThan(item, depth - 1)));

/** @type {(tree: Tree) => string} */
const stringIn = (tree) => (typeof tree === 'string' && tree[0] === '"' ? JSON.parse(tree) : '');

/** @type {(tree: Tree) => string} */
const textIn = (tree) => (Object.keys(tree).length === 1 ? stringIn(tree['"text"']) : '');

/**
 * Replaces the value at `path`, if there is one, and returns the tree.
 * @type {(tree: Tree, path: string[], change: (value: Tree) => Tree) => Tree}
 */
function update(tree, [key, ...rest], change) {
	if (!key) return change(tree);
	if (isObject(tree) && key in tree) tree[key] = update(tree[key], rest, change);
	return tree;
}

/**
 * Finds the wrapped parts of a stored value. An application's own {"text": ...} has none.
 * @type {(tree: Tree, isTaskResult: boolean) => WrappedPart[]}
 */
function wrappedParts(tree, isTaskResult) {
	const text = textIn(tree);
	if (text) return isTaskResult || DJANGO_CALL.test(text) ? [{ path: [], text }] : [];
	const encoding = stringIn(tree['"properties"']?.['"body_encoding"']);
	if (!encoding) return [];
	/** @type {WrappedPart[]} */
	const parts = ['"headers"', '"properties"'].flatMap((section) =>
		Object.entries(tree[section])
			.map(([key, item]) => ({ path: [section, key], text: textIn(item) }))
			.filter((part) => part.text),
	);
	const isJson = stringIn(tree['"content-type"']) === 'application/json';
	if (encoding === 'base64' && isJson && !stringIn(tree['"headers"']['"compression"'])) {
		const bytes = Uint8Array.from(atob(stringIn(tree['"body"'])), (c) => c.charCodeAt(0));
		const text = new TextDecoder('utf-8', { fatal: true }).decode(bytes);
		parts.push({ path: ['"body"'], text, isBase64: true });
	}
	return parts;
}

/**
 * Returns a stored payload, or a Django task's result, with its wrapped parts replaced by their
 * JSON. Any other value is returned as it is.
 * @type {(stored: string, isTaskResult?: boolean) => string}
 */
export function unwrapped(stored, isTaskResult = false) {
	if (!/"(text|body_encoding)":/.test(stored)) return stored;
	try {
		let tree = parseTree(stored);
		const parts = wrappedParts(tree, isTaskResult);
		if (parts.length === 0) return stored;
		for (const { path, text } of parts) tree = update(tree, path, () => parseTree(text));
		return treeToJson(tree, isDeeperThan(tree, MAX_INDENTED_DEPTH) ? 0 : 4);
	} catch {
		return stored; // it only looked wrapped
	}
}

/**
 * Returns a row of the "job" statement with its payload and result unwrapped.
 * @type {(job: Record<string, any>) => Record<string, any>}
 */
export function unwrappedJob(job) {
	const payload = job.payload && unwrapped(job.payload);
	const isDjangoTask = /^ {4}"django": \{/m.test(job.headers);
	const isCall = [DJANGO_CALL, /"args":/, /"kwargs":/].every((part) => part.test(payload));
	const result = job.result && unwrapped(job.result, isDjangoTask || isCall);
	return { ...job, payload, result, storedPayload: job.payload, isDjangoTask };
}

/**
 * Returns true if jsonb would certainly keep a value as it is. It sorts keys by length, then bytes.
 * @type {(tree: Tree) => boolean}
 */
function survivesJsonb(tree) {
	if (typeof tree === 'string')
		return !NON_FINITE.test(tree) && !/\\u|^-0\.0*$|^[-\d.]+e/i.test(tree);
	const keys = isObject(tree) ? Object.keys(tree) : [];
	const sorted = keys.toSorted().sort((a, b) => a.length - b.length);
	return (
		keys.every((key, i) => key === sorted[i] && /^"[\w-]*"$/.test(key)) &&
		Object.values(tree).every(survivesJsonb)
	);
}

/**
 * Like Python, escapes non-ASCII characters, so that the text is valid in any database encoding.
 * @type {(tree: Tree) => string}
 */
const toAsciiJson = (tree) =>
	treeToJson(tree).replace(
		/[\u0080-\uffff]/g,
		(c) => '\\u' + c.charCodeAt(0).toString(16).padStart(4, '0'),
	);

/** @type {(tree: Tree) => Tree} */
const wrapAsText = (tree) => ({ '"text"': JSON.stringify(toAsciiJson(tree)) });

/**
 * Returns the JSON to store for the edited payload of a job from unwrappedJob(). Throws if the task
 * could not read it.
 * @type {(edited: string, job: Record<string, any>) => string}
 */
export function rewrapped(edited, { payload, storedPayload, isDjangoTask }) {
	const wasWrapped = payload !== storedPayload;
	if (!wasWrapped && !isDjangoTask) return edited;
	let tree = parseTree(edited);
	const parts = wasWrapped ? wrappedParts(parseTree(storedPayload), false) : [];
	if (parts.some(({ path }) => path.length > 0)) {
		for (const { path, isBase64 } of parts) {
			tree = update(tree, path, isBase64 ? (t) => `"${btoa(toAsciiJson(t))}"` : wrapAsText);
		}
		return treeToJson(tree);
	}
	const call = { '"args"': [], '"kwargs"': {}, ...tree };
	if (!isObject(tree) || !Array.isArray(call['"args"']) || !isObject(call['"kwargs"']))
		throw new Error('The payload must be an object with an "args" array and a "kwargs" object');
	return treeToJson(wasWrapped || !survivesJsonb(call) ? wrapAsText(call) : call);
}
