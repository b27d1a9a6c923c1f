// Helpers for building and patching the DOM. To prevent XSS, data is only ever inserted as text
// nodes or attribute values, never as HTML.

// Invisible and bidirectional control characters, which we display as <U+XXXX>.
const INVISIBLE_CHARS =
	// eslint-disable-next-line no-control-regex -- matching them is the point
	/[\u0000-\u0008\u000b-\u001f\u007f-\u009f\u200b\u200e\u200f\u2028-\u202e\u2060-\u2069\ufeff]/g;

export function escapeInvisible(text) {
	return String(text).replace(
		INVISIBLE_CHARS,
		(c) => `<U+${c.charCodeAt(0).toString(16).toUpperCase().padStart(4, '0')}>`,
	);
}

const SVG_TAGS = new Set([
	'svg',
	'g',
	'foreignObject',
	'use',
	'rect',
	'line',
	'path',
	'text',
	'title',
]);

// Keys that h() sets as properties rather than attributes. app.js dispatches onAction for buttons
// and checkboxes, and onSubmit for forms. charts.js reads `chart`, and actions.js `encode`.
const PROPERTIES = ['onAction', 'onSubmit', 'chart', 'encode'];

// Creates an element. Attributes and children that are null, undefined or false are skipped.
export function h(tag, attributes, ...children) {
	const element = SVG_TAGS.has(tag)
		? document.createElementNS('http://www.w3.org/2000/svg', tag)
		: document.createElement(tag);
	for (const [name, value] of Object.entries(attributes ?? {})) {
		if (PROPERTIES.includes(name)) element[name] = value;
		else if (value !== false && value !== null && value !== undefined)
			element.setAttribute(name, value === true ? '' : value);
	}
	for (const child of children.flat(Infinity)) {
		if (child !== null && child !== undefined && child !== false)
			element.append(child instanceof Node ? child : escapeInvisible(child));
	}
	return element;
}

// Rows that were appended to a table in use, and haven't been moved to their place yet.
const appendedRows = new WeakSet();

// Returns true if the rows are hovered, or contain the focus or a text selection.
function isUserInteracting(rows) {
	const selection = getSelection();
	return (
		rows.matches(':hover') ||
		rows.contains(document.activeElement) ||
		(!selection.isCollapsed && rows.contains(selection.anchorNode))
	);
}

// Patches the children of `from` to match those of `to`, pairing them by data-key. Rows never move
// while the user is interacting with a table: new rows are appended, and removed rows stay in
// place, struck through. If the appended rows are out of sight, a notice counts them.
function morphChildren(from, to) {
	const byKey = new Map(
		[...from.children].filter((c) => c.dataset.key).map((c) => [c.dataset.key, c]),
	);
	if (from.matches('tbody, .problems') && byKey.size > 0 && isUserInteracting(from)) {
		for (const fresh of [...to.children]) {
			const old = byKey.get(fresh.dataset.key);
			byKey.delete(fresh.dataset.key);
			if (old) morph(old, fresh);
			else from.append(fresh);
			if (!old) appendedRows.add(fresh);
		}
		const unseen = [...from.children].filter(
			(row) => appendedRows.has(row) && row.getBoundingClientRect().top > innerHeight,
		).length;
		if (unseen > 0) from.dataset.unseen = `${unseen} new ${unseen === 1 ? 'row' : 'rows'}`;
		for (const gone of byKey.values()) {
			gone.classList.add('gone');
			gone.querySelectorAll('button').forEach((button) => {
				button.onAction = null;
			});
		}
		return;
	}
	let cursor = from.firstChild;
	const wanted = new Set([...to.children].map((c) => c.dataset.key).filter(Boolean));
	const drop = () => {
		const gone = cursor;
		cursor = cursor.nextSibling;
		gone.remove();
	};
	for (const fresh of [...to.childNodes]) {
		const key = fresh.dataset?.key;
		const old = key ? byKey.get(key) : cursor;
		if (!old || old.nodeName !== fresh.nodeName || old.dataset?.key !== key) {
			from.insertBefore(fresh, cursor);
			continue;
		}
		byKey.delete(key);
		appendedRows.delete(old);
		// Moving an element makes it lose focus, so first remove any obsolete nodes ahead of it,
		// which often makes the move unnecessary.
		while (cursor !== old && !wanted.has(cursor.dataset?.key)) drop();
		if (old === cursor) cursor = cursor.nextSibling;
		else from.insertBefore(old, cursor);
		if (old instanceof Element) morph(old, fresh);
		else if (old.data !== fresh.data) old.data = fresh.data;
	}
	while (cursor) drop();
}

// Patches `from` in place to match `to`. If both have the same data-own value, the children are
// left untouched, which preserves state such as a partly completed form.
export function morph(from, to) {
	const keepChildren = from.dataset.own && from.dataset.own === to.dataset.own;
	for (const { name } of [...from.attributes]) {
		if (!to.hasAttribute(name) && name !== 'open') from.removeAttribute(name);
	}
	for (const { name, value } of to.attributes) {
		if (from.getAttribute(name) !== value) from.setAttribute(name, value);
	}
	for (const name of PROPERTIES) from[name] = to[name];
	if (from.type === 'checkbox') from.checked = to.checked;
	if (!keepChildren) morphChildren(from, to);
}
