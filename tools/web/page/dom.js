// Elements, and how the dashboard writes numbers and times. Text of the database only becomes text nodes
// and attributes, never HTML.

// Characters that one cannot see, or that turn the direction of the text, are shown by number.
// eslint-disable-next-line no-control-regex
const INVISIBLE = /[\u0000-\u0008\u000b-\u001f\u007f-\u009f\u200b\u200e\u200f\u2028-\u202e\u2060-\u2069\ufeff]/g;

export function plain(text) {
	return String(text).replace(INVISIBLE, c =>
		`<U+${c.charCodeAt(0).toString(16).toUpperCase().padStart(4, '0')}>`);
}

// Hides the values of passwords and the like in the text of a JSON value, which can be cut off. If such
// a value is an object or an array, this hides all that is in it.
export function masked(json) {
	let depth = 0, secret = null; // how deep the name of the value is that is hidden now
	return json.replace(/("(?:[^"\\]|\\.)*"?)(:?)|[{}[\]]|[^\s,{}[\]"]+/g, (part, text, colon) => {
		if (colon) {
			if (secret === null || depth <= secret)
				secret = /password|token|secret/i.test(text) ? depth : null;
			return part;
		}
		if (part === '{' || part === '[') {
			depth++;
		} else if (part === '}' || part === ']') {
			depth--;
			if (depth < secret)
				secret = null;
		} else if (secret !== null) {
			return '•••';
		}
		return part;
	});
}

// Makes an element. The property "act" is what happens when a button is pressed or a box is marked.
// "send" is what happens when a form is sent. See app.js.
export function h(tag, attributes, ...children) {
	const element = document.createElement(tag);
	for (const [name, value] of Object.entries(attributes ?? {})) {
		if (name === 'act' || name === 'send')
			element[name] = value;
		else if (value !== false && value !== null && value !== undefined)
			element.setAttribute(name, value === true ? '' : value);
	}
	for (const child of children.flat(Infinity)) {
		if (child !== null && child !== undefined && child !== false)
			element.append(child instanceof Node ? child : plain(child));
	}
	return element;
}

// Returns true if the user points at these rows, has the focus there, or has selected text.
function inUse(rows) {
	const selection = getSelection();
	return rows.matches(':hover') || rows.contains(document.activeElement)
		|| !selection.isCollapsed && rows.contains(selection.anchorNode);
}

// Changes the children of an element to those of a new one. Those with the same data-key are the same
// row, table or button. No row moves while the table is in use: new rows come last, and old ones
// stay, struck out.
function morphChildren(from, to) {
	const byKey = new Map([...from.children].filter(c => c.dataset.key).map(c => [c.dataset.key, c]));
	if (from.tagName === 'TBODY' && byKey.size > 0 && inUse(from)) {
		for (const fresh of [...to.children]) {
			const old = byKey.get(fresh.dataset.key);
			byKey.delete(fresh.dataset.key);
			if (old)
				morph(old, fresh);
			else
				from.append(fresh);
		}
		for (const gone of byKey.values()) {
			gone.className = 'gone';
			gone.querySelectorAll('button').forEach(button => { button.act = null; });
		}
		return;
	}
	let place = from.firstChild;
	const wanted = new Set([...to.children].map(c => c.dataset.key).filter(Boolean));
	const drop = () => {
		const gone = place;
		place = place.nextSibling;
		gone.remove();
	};
	for (const fresh of [...to.childNodes]) {
		const key = fresh.dataset?.key;
		const old = key ? byKey.get(key) : place;
		if (!old || old.nodeName !== fresh.nodeName || old.dataset?.key !== key) {
			from.insertBefore(fresh, place);
			continue;
		}
		byKey.delete(key);
		// An element that moves loses the focus. So what stands before it goes, unless it is needed.
		while (place !== old && !wanted.has(place.dataset?.key))
			drop();
		if (old === place)
			place = place.nextSibling;
		else
			from.insertBefore(old, place);
		if (old instanceof Element)
			morph(old, fresh);
		else if (old.data !== fresh.data)
			old.data = fresh.data;
	}
	while (place)
		drop();
}

// Changes an element in place to what a new one looks like. Leaves alone what the user fills in.
export function morph(from, to) {
	if (from.dataset.own && from.dataset.own === to.dataset.own)
		return;
	for (const { name } of [...from.attributes]) {
		if (!to.hasAttribute(name) && name !== 'open')
			from.removeAttribute(name);
	}
	for (const { name, value } of to.attributes) {
		if (from.getAttribute(name) !== value)
			from.setAttribute(name, value);
	}
	from.act = to.act;
	if (from.type === 'checkbox')
		from.checked = to.checked;
	morphChildren(from, to);
}

// A table. A column has a head, a function that makes the cell of a row, and a class. The roles are
// written out because rows are no table rows for the style sheet on a narrow screen.
export function table(label, columns, rows, key) {
	return h('table', { role: 'table', 'aria-label': label, 'data-key': label },
		h('thead', { role: 'rowgroup' }, h('tr', { role: 'row' }, columns.map(c =>
			h('th', { role: 'columnheader', scope: 'col', class: c.class }, c.head)))),
		h('tbody', { role: 'rowgroup' }, rows.map(row =>
			h('tr', { role: 'row', 'data-key': key(row) }, columns.map(c =>
				h('td', { role: 'cell', class: c.class, 'data-head': c.head }, c.cell(row)))))));
}

export function number(n) {
	return n === null || n === undefined ? '' : Number(n).toLocaleString('en-US');
}

export function count(n, thing) {
	return `${number(n)} ${thing}${Number(n) === 1 ? '' : 's'}`;
}

// A time span in one unit, such as "3 h".
export function span(seconds) {
	if (seconds === null || seconds === undefined)
		return '';
	const units = [['day', 86400], ['h', 3600], ['min', 60], ['s', 1]];
	const [name, size] = units.find(([, s]) => seconds >= 2 * s) ?? ['s', 1];
	const n = Math.max(0, Math.floor(seconds / size));
	return `${number(n)} ${name}${name === 'day' ? 's' : ''}`;
}

export const browserZone = Intl.DateTimeFormat().resolvedOptions().timeZone;
let zone = browserZone;

export function setZone(name) {
	zone = name;
}

const day = date => date.toLocaleDateString('en-CA', { timeZone: zone });

// A time of the day, with the date if it is not today.
export function clock(time, withDate = true) {
	const date = new Date(time);
	const text = date.toLocaleTimeString('en-GB', { timeZone: zone });
	return withDate && day(date) !== day(new Date()) ? `${day(date)} ${text}` : text;
}

// A time with its date and time zone. The server can read it, too.
export function inFull(time) {
	return `${day(new Date(time))} ${clock(time, false)} ${zone}`;
}

// A sentence of the server, with its times in the format of the dashboard, and a link to a dead job.
export function sentence(text) {
	return text.replace(/(\d{4}-\d\d-\d\d) (\d\d:\d\d:\d\d)(?:\.\d+)?([+-]\d\d)(:\d\d)?/g,
		(_, day, time, hours, minutes = ':00') => clock(`${day}T${time}${hours}${minutes}`))
		.split(/(?<=dead job )(\d+)/).map((part, i) => (i % 2 ? h('a', { href: `#job/${part}` }, part) : part));
}

// How long ago a time is by the clock of the server, which is "at". The full time is its title.
export function when(time, at) {
	if (!time)
		return null;
	const seconds = (new Date(at) - new Date(time)) / 1000;
	return h('time', { datetime: time, title: inFull(time) },
		seconds > -1 ? `${span(seconds)} ago` : `in ${span(-seconds)}`);
}
