// Makes elements, and changes them in place. Text of the database only becomes text nodes and
// attributes, never HTML.

// Characters that one cannot see, or that turn the direction of the text, are shown by number.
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

// These are properties of an element, and not attributes. "onAction" is what happens when a button is
// pressed or a box is marked, and "onSubmit" when a form is sent (app.js). "chart" is for charts.js.
const PROPERTIES = ['onAction', 'onSubmit', 'chart'];

// Makes an element.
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

// Returns true if the user points at these rows, has the focus there, or has selected text.
function isUserInteracting(rows) {
	const selection = getSelection();
	return (
		rows.matches(':hover') ||
		rows.contains(document.activeElement) ||
		(!selection.isCollapsed && rows.contains(selection.anchorNode))
	);
}

// Changes the children of an element to those of a new one. Those with the same data-key are the
// same row, table or button. No row moves while the table is in use: new rows come last, and old
// ones stay, struck out.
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
		}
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
		// An element that moves loses the focus. So what stands before it goes, unless it is
		// needed.
		while (cursor !== old && !wanted.has(cursor.dataset?.key)) drop();
		if (old === cursor) cursor = cursor.nextSibling;
		else from.insertBefore(old, cursor);
		if (old instanceof Element) morph(old, fresh);
		else if (old.data !== fresh.data) old.data = fresh.data;
	}
	while (cursor) drop();
}

// Changes an element in place to what a new one looks like. Leaves alone the children of an element
// with the same data-own, such as the fields that the user fills in.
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
