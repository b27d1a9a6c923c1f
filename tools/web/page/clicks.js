// @ts-check
// Makes every action button act once per intention.
//
// The second half of a double click can land on something else: a Resume button that has replaced
// Pause, a dialog that has just opened, or a link that was behind it. So after a click on an action
// or dialog button, we drop further clicks on that button, and on whatever is at that position.

const REPEAT_MS = 500;
const REPEAT_PIXELS = 8;

/** @type {Set<{ button: Element, event: MouseEvent }>} */
const recentClicks = new Set();

/**
 * Ignores repeats of a click until shortly after `work` has settled.
 *
 * @param {MouseEvent} event
 * @param {Promise<unknown>} [work]
 */
export async function ignoreRepeats(event, work) {
	const target = /** @type {Element} */ (event.target);
	const click = { button: target.closest('button') ?? target, event };
	const forgetClick = () => recentClicks.delete(click);
	recentClicks.add(click);
	try {
		await work;
	} finally {
		setTimeout(forgetClick, REPEAT_MS);
	}
}

/**
 * Returns true if both clicks came from a pointer, at about the same position.
 *
 * @param {MouseEvent} a
 * @param {MouseEvent} b
 */
const isSamePosition = (a, b) =>
	a.detail > 0 &&
	b.detail > 0 &&
	Math.hypot(a.clientX - b.clientX, a.clientY - b.clientY) <= REPEAT_PIXELS;

document.addEventListener(
	'click',
	(event) => {
		const target = /** @type {Element} */ (event.target);
		const isRepeat = [...recentClicks].some(
			(click) => click.button.contains(target) || isSamePosition(click.event, event),
		);
		if (isRepeat) {
			event.preventDefault();
			event.stopPropagation();
		} else if (target.closest('dialog button')) {
			ignoreRepeats(event);
		}
	},
	{ capture: true },
);

// Holding Enter would otherwise open a dialog and then answer it.
document.addEventListener('keydown', (event) => {
	if (event.key === 'Enter' && event.repeat && !(event.target instanceof HTMLTextAreaElement))
		event.preventDefault();
});
