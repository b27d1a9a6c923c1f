// Small plots. The first, the last and the highest value are also there as text: screen readers read
// it, and the browser shows it under the pointer.

import { number } from './dom.js';

const WIDTH = 120;
const HEIGHT = 20;

function svg(tag, attributes, ...children) {
	const element = document.createElementNS('http://www.w3.org/2000/svg', tag);
	for (const [name, value] of Object.entries(attributes))
		element.setAttribute(name, value);
	element.append(...children);
	return element;
}

// Draws a column for each value, the oldest first. Null means that the value is unknown. Even the
// smallest value but zero can be seen.
export function plot(label, values) {
	const known = values.filter(value => value !== null);
	if (known.length === 0)
		return null;
	const highest = Math.max(...known);
	const width = WIDTH / values.length;
	const columns = values.map((value, i) => {
		const height = value ? Math.max(1, value / highest * HEIGHT) : 0;
		return `M${(i * width).toFixed(1)} ${HEIGHT}v${-height.toFixed(1)}h${width.toFixed(1)}V${HEIGHT}`;
	});
	const text = `${label}: first ${number(known[0])}, last ${number(known.at(-1))}, highest ${number(highest)}`;
	return svg('svg', { class: 'plot', role: 'img', width: WIDTH, height: HEIGHT, viewBox: `0 0 ${WIDTH} ${HEIGHT}` },
		svg('title', {}, text), svg('path', { d: columns.join('') }));
}
