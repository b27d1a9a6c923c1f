// @ts-check
// The Show buttons that reveal the secrets of one job or schedule.

import { h } from './dom.js';
import { MASK } from './secrets.js';

/** @typedef {{ id?: string, name?: string }} Subject A job, or a schedule, which has no id. */

let revealed = '';

/** @type {(subject: Subject) => string} */
const keyOf = ({ id, name }) => (id ? `job ${id}` : `schedule ${name}`);

/** @type {(subject?: Subject) => boolean} */
export const isRevealed = (subject) => Boolean(subject && revealed === keyOf(subject));

/**
 * Replaces each masked value in `text` with a button that reveals the subject's secrets.
 * @type {(text: string, subject: Subject) => unknown}
 */
export function withRevealButtons(text, subject) {
	if (isRevealed(subject)) return text;
	const onAction = () => {
		revealed = keyOf(subject);
	};
	const show = () => h('button', { type: 'button', class: 'reveal', onAction }, 'Show');
	return text.split(MASK).map((part, i) => [i > 0 && show(), part]);
}
