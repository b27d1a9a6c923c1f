// The application shell: sign-in, routing and the refresh loop.

import {
	ApiError,
	fetchRows,
	isQueueVisible,
	mounted,
	resetDatabaseTime,
	resumeSession,
	session,
	signIn,
	signInByLink,
	signOut,
} from './api.js';
import { grantStatement, handleAction, noAccessPanel, showToast } from './actions.js';
import { decodePart, parseQuery } from './urls.js';
import { drawCharts } from './charts.js';
import dead from './dead.js';
import { escapeInvisible, h, morph } from './dom.js';
import events from './events.js';
import failures from './failures.js';
import { browserZone, formatCapped, formatTime, setServerTime, setZone, sum } from './format.js';
import groups from './groups.js';
import job, { jobNotFound } from './job.js';
import members from './members.js';
import overview, { noQueues } from './overview.js';
import { code, emptyState, pageHeader } from './components.js';
import { mayBeTruncated } from './problems.js';
import queue from './queue.js';
import schedules from './schedules.js';
import search from './search.js';
import workers from './workers.js';

const byId = (id) => document.getElementById(id);
const screens = {
	overview,
	queue,
	job,
	members,
	failures,
	dead,
	groups,
	schedules,
	workers,
	events,
	search,
};
const SIGN_IN_LINK_PREFIX = '#link/'; // followed by the one-time secret
const MENU_SCREENS = ['overview', 'failures', 'dead', 'groups', 'schedules', 'workers', 'events'];
const SLOW_QUEUES_MS = 3000; // the queue list is cheap, so a delay suggests an outage
const SLOW_SCREEN_MS = 10000;
const RETRY_ACCESS_MS = 5000;
const PING_MS = 3000;
const SESSION_LOST =
	'The database connection was lost, or your session has ended. Please sign in again.';

let accessLost = false; // true from a request that lacked a session until we have one again
let shownTo = null; // identifies the session that this tab has shown data to
let refreshTimer = 0;
let latestRefreshId = 0;
let lastUpdatedAt = null;
let recentQueryTimes = [];
let screenData = null; // the most recently loaded data, and the URL fragment it belongs to

// Parses the URL fragment into a screen and its parameters.
function currentRoute() {
	const [name, ...rest] = location.hash.slice(1).split('/');
	return Object.hasOwn(screens, name)
		? { name, screen: screens[name], params: rest.map(decodePart) }
		: { name: 'overview', screen: overview, params: [] };
}

// Waits for part of a refresh, and shows a warning if it takes longer than `ms`. During an outage,
// an application's connection pool can hold a request for half a minute before it fails.
function warnIfSlow(request, ms) {
	const refreshId = latestRefreshId;
	const timer = setTimeout(() => {
		if (refreshId === latestRefreshId && byId('trouble').hidden)
			showErrorBanner({ message: 'No response yet. The database is busy or unreachable.' });
	}, ms);
	return request.finally(() => clearTimeout(timer));
}

// Loads a screen's data, plus the queues and problems that the menu and most screens use. Fetch the
// queues ahead of the heavier queries, because a new database connection must load the queues
// before it can run those queries.
async function load(screen, params) {
	const opened = screen === queue ? { queue: params[0] } : {};
	const queues = await warnIfSlow(fetchRows('queues', opened), SLOW_QUEUES_MS);
	// Check the screen's requiredAccess against the selected queue, or all queues if none is
	// selected.
	const filters = parseQuery(params[0] || params[1]); // params[0] is empty for the schedule list
	const chosen = queues.rows.find((q) => q.queue === filters.queue);
	const shown = chosen ? [chosen] : queues.rows;
	const hidden = shown.filter((q) => screen.requiredAccess && !q[screen.requiredAccess]);
	const forbidden = screen.requiredAccess && hidden.length === shown.length;
	const [problems, loaded] = await Promise.all([
		fetchRows('problems', opened),
		forbidden ? {} : screen.load(...params),
	]);
	// Prefer jobq's clock, which may have been advanced in a test database.
	return {
		...loaded,
		at: queues.rows[0]?.clock ?? queues.at,
		problems: problems.rows,
		hidden,
		forbidden,
		queues: queues.rows,
	};
}

function drawMenu(name) {
	const { problems = [], queues = [] } = screenData ?? {};
	const counts = { overview: problems.length, dead: sum(queues, (q) => q.dead) };
	const more = { overview: mayBeTruncated(problems), dead: queues[0]?.more };
	const total = (key) => formatCapped(counts[key], more[key]);
	morph(
		byId('screens'),
		h(
			'nav',
			{ id: 'screens', class: 'tabs', 'aria-label': 'Screens' },
			MENU_SCREENS.map((key) =>
				h(
					'a',
					{ href: `#${key}`, 'aria-current': key === name ? 'page' : null },
					screens[key].title,
					counts[key] > 0 && [' ', h('span', { class: 'count' }, total(key))],
				),
			),
		),
	);
}

// Redraws the screen from the latest data, unless the user has since navigated elsewhere.
function draw() {
	const { screen, params } = currentRoute();
	if (screenData?.address !== location.hash) return;
	setServerTime(screenData.at);
	const notice = noAccessPanel(screen.title.toLowerCase(), screenData.hidden);
	if (screenData.forbidden) {
		renderScreen(
			pageHeader(screenData.at, screen.title),
			notice || h('section', { class: 'panel' }, noQueues()),
		);
	} else {
		const [heading, ...rest] = screen.draw(screenData, ...params);
		renderScreen(heading, notice, rest);
	}
}

// Scrolls to the part of the screen that the address is about, unless the user is working in it.
function scrollToAnchor() {
	const { screen, params } = currentRoute();
	const selector = screen.anchor?.(...params);
	const anchor = selector && byId('main').querySelector(selector);
	if (anchor && !anchor.contains(document.activeElement)) anchor.scrollIntoView();
}

// Renders the main content. If the user is still on the same page, the DOM is patched in place.
function renderScreen(...content) {
	const { name, screen, params } = currentRoute();
	const place = screen.place ? `${name}/${screen.place(...params)}` : location.hash;
	const fresh = h(
		'div',
		{ id: 'main', tabindex: '-1', 'data-screen': location.hash, 'data-place': place },
		content,
	);
	const navigated = byId('main').dataset.screen !== location.hash;
	drawMenu(screen.menu ?? name);
	document.title = escapeInvisible(
		`${fresh.querySelector('h1').textContent} · ${session.database} · jobq`,
	);
	if (byId('main').dataset.place === place) {
		morph(byId('main'), fresh);
	} else {
		const focused = byId('main').contains(document.activeElement);
		byId('main').replaceWith(fresh);
		scrollTo(0, 0);
		// Restore focus, so that Tab moves to the new screen's first link or button.
		if (focused) fresh.focus({ preventScroll: true });
		recentQueryTimes = [];
	}
	drawCharts();
	if (navigated) scrollToAnchor();
}

// Shows an error and marks the displayed data as stale. Pass null to hide the banner.
function showErrorBanner(error) {
	const banner = byId('trouble');
	banner.hidden = !error;
	byId('main').classList.toggle('old', Boolean(error));
	if (error) {
		const staleNotice = lastUpdatedAt ? ` Showing data from ${formatTime(lastUpdatedAt)}.` : '';
		banner.textContent = escapeInvisible(
			[error.message, error.hint].filter(Boolean).join(' ') + staleNotice,
		);
	}
}

function showSignIn(message) {
	const staleNotice = lastUpdatedAt
		? ` The data below was last updated at ${formatTime(lastUpdatedAt)}.`
		: '';
	byId('why').textContent = message ? escapeInvisible(message + staleNotice) : '';
	byId('main').classList.toggle('old', true);
	byId('trouble').hidden = true;
	if (byId('sign-in').hidden) {
		byId('sign-in').hidden = false;
		byId('role').focus();
	}
}

// Explains why the server refused to load a screen. `named` is the queue in the address, if any.
// Most roles get the same error for a missing queue as for one that they have no access to.
function describeRefusal(error, named) {
	const isUnknown = named && !isQueueVisible(named);
	if (isUnknown && screenData?.queues.some((q) => q.queue === named)) {
		return emptyState(
			'search',
			`The queue "${named}" is no longer available.`,
			'It was dropped or renamed, or your access to it was revoked.',
		);
	}
	if (error.status === 404)
		return emptyState('search', `Not found: ${error.message}.`, error.hint);
	return emptyState(
		'notice',
		isUnknown
			? `The queue "${named}" does not exist, or your role has no access to it.`
			: `Your role cannot view this page: ${error.message}.`,
		`${isUnknown ? 'If it exists, its' : 'A queue'} owner can grant access, for example: `,
		code(grantStatement(named || 'QUEUE')),
	);
}

// Returns the delay before the next refresh, in milliseconds. To keep the database load under 1% of
// a core, we wait 200 times as long as the queries took. A cold connection or a busy server
// inflates that time, so use the fastest of the last four refreshes, or a fixed one-second delay if
// there haven't been four yet.
function nextRefreshDelay() {
	recentQueryTimes.push(resetDatabaseTime());
	if (recentQueryTimes.length < 4) return 1000;
	recentQueryTimes.splice(0, recentQueryTimes.length - 4);
	return Math.max(1000, 200 * Math.min(...recentQueryTimes));
}

// Refreshes after `delay` milliseconds. Until then, a cheap query looks for an outage, because the
// screen would otherwise go on looking healthy.
function scheduleRefresh(delay) {
	const [refreshId, due] = [latestRefreshId, Date.now() + delay];
	const ping = async () => {
		const isUp = await warnIfSlow(fetchRows('ping'), SLOW_QUEUES_MS).catch(() => false);
		if (refreshId !== latestRefreshId) return;
		if (isUp && byId('trouble').hidden) scheduleRefresh(due - Date.now());
		else refresh();
	};
	const pings = delay > PING_MS && byId('trouble').hidden;
	refreshTimer = pings ? setTimeout(ping, PING_MS) : setTimeout(refresh, delay);
}

// Reloads and redraws the current screen, then schedules the next refresh.
async function refresh() {
	const refreshId = ++latestRefreshId;
	clearTimeout(refreshTimer);
	if (!session || document.hidden) return;
	const { screen, params } = currentRoute();
	const address = location.hash;
	resetDatabaseTime();
	const isRecovering = accessLost;
	try {
		if (isRecovering) {
			await resumeSession();
			if (!showSession()) return;
		}
		const data = await warnIfSlow(load(screen, params), SLOW_SCREEN_MS);
		if (refreshId !== latestRefreshId) return;
		screenData = { ...data, address };
		lastUpdatedAt = screenData.at;
		draw();
		showErrorBanner(null);
		if (data.once) return;
	} catch (error) {
		if (!(error instanceof ApiError)) throw error;
		if (refreshId !== latestRefreshId) return;
		if (error.status === 401) {
			accessLost = true;
			// The user may already have signed in again in another tab, which shares our cookie.
			if (!isRecovering) return refresh();
			if (!mounted) return showSignIn(SESSION_LOST);
			// Keep trying, because an application that cannot load its sessions also denies access.
			showErrorBanner(error);
			refreshTimer = setTimeout(refresh, RETRY_ACCESS_MS);
			return;
		}
		const missing = !session.version;
		// SQLSTATE class 22 means that the server rejected a value, which came from the address.
		const invalid = error.code?.startsWith('22') && screenData?.address !== address;
		if (invalid && [job, members].includes(screen))
			return renderScreen(jobNotFound(null, params[0]));
		if (([403, 404].includes(error.status) || invalid) && !missing) {
			const named = screen === queue ? params[0] : parseQuery(params[0] || params[1]).queue;
			renderScreen(
				pageHeader(null, screen.title),
				h(
					'section',
					{ class: 'panel', role: 'alert' },
					invalid
						? emptyState(
								'search',
								`Invalid address or filter: ${error.message}.`,
								error.hint,
							)
						: describeRefusal(error, named),
				),
			);
			showErrorBanner(null);
			if (!invalid) refreshTimer = setTimeout(refresh, RETRY_ACCESS_MS);
			return;
		}
		showErrorBanner(
			!missing
				? error
				: {
						message: `The database ${session.database} does not have jobq installed.`,
						hint:
							'Run CREATE EXTENSION jobq in it, ' +
							'or restart jobq-web with a different dbname in --connect.',
					},
		);
	}
	// Cap the delay after an error, so that slow queries during an outage don't hold up recovery.
	if (!byId('trouble').hidden) scheduleRefresh(Math.min(nextRefreshDelay(), 30000));
	else if (!screen.once) scheduleRefresh(nextRefreshDelay());
}

// Shows who is signed in. If the user has changed, returns false and reloads the page, to discard
// whatever any module remembers. Otherwise, keep any dialog or warning about an interrupted change.
function showSession() {
	const viewer = JSON.stringify([session.role, session.database, session.payloads, session.user]);
	if (shownTo && shownTo !== viewer) {
		location.reload();
		return false;
	}
	shownTo = viewer;
	accessLost = false;
	byId('sign-in').hidden = true;
	byId('top').hidden = byId('main').hidden = false;
	byId('database').textContent = escapeInvisible(
		[session.database, session.cluster].filter(Boolean).join(' @ '),
	);
	byId('who').textContent = escapeInvisible(session.user?.name ?? session.role);
	byId('sign-out').hidden = mounted;
	return true;
}

function showDashboard() {
	if (!showSession()) return;
	byId('main').focus();
	refresh();
}

byId('sign-in').addEventListener('submit', async () => {
	const password = byId('password').value;
	byId('password').value = '';
	byId('why').textContent = '';
	try {
		await signIn(byId('role').value, password);
		showDashboard();
	} catch (error) {
		byId('why').textContent = escapeInvisible(
			[error.message, error.hint].filter(Boolean).join(' '),
		);
		byId('password').focus();
	}
});

byId('sign-out').addEventListener('click', async () => {
	try {
		await signOut();
	} catch (error) {
		if (error.status !== 401) return showToast('', `Could not sign out. ${error.message}`);
	}
	location.reload();
});

// Delegated event handlers for all screens. A button's onAction is either a function, which only
// updates the view, or an action object for handleAction().
document.addEventListener('click', (event) => {
	const action = event.target.closest?.('button')?.onAction;
	if (!byId('account').contains(event.target)) byId('account').open = false;
	// A link to the current address causes no hashchange event.
	if (event.target.closest?.('a')?.href === location.href) scrollToAnchor();
	if (typeof action === 'function') {
		action(refresh);
		draw();
	} else if (action) {
		handleAction(action, event, refresh);
	}
});

document.addEventListener('change', (event) => {
	if (event.target.onAction) {
		event.target.onAction(event.target);
		draw();
	}
});

document.addEventListener('submit', (event) => {
	event.preventDefault();
	event.target.onSubmit?.(event.target, event.submitter);
});

document.addEventListener('keydown', (event) => {
	if (event.key === 'Escape') {
		byId('account').open = false;
		showToast('');
	} else if (event.key === '/' && !event.target.closest('input, textarea, select, dialog')) {
		event.preventDefault();
		byId('word').select();
	}
});

byId('search').onSubmit = () => {
	const word = byId('word').value.trim();
	if (!word) return;
	const previous = location.hash;
	location.hash = `#search/${encodeURIComponent(word)}`;
	if (location.hash === previous) refresh();
};

byId('zone').append(...[...new Set([browserZone, 'UTC'])].map((name) => h('option', null, name)));
byId('zone').addEventListener('change', (event) => {
	setZone(event.target.value);
	refresh();
});
addEventListener('hashchange', () => {
	// Dismiss any dialog left open by the previous screen.
	byId('question').close();
	if (!mounted && location.hash.startsWith(SIGN_IN_LINK_PREFIX)) start();
	else refresh();
});
document.addEventListener('visibilitychange', refresh);

// Signs in if the URL is a sign-in link, and otherwise tries to resume an existing session.
async function start() {
	let message = '';
	if (location.hash.startsWith(SIGN_IN_LINK_PREFIX)) {
		const secret = location.hash.slice(SIGN_IN_LINK_PREFIX.length);
		history.replaceState(null, '', '#overview'); // keep the secret out of the browser history
		if (secret) {
			await signInByLink(secret).catch((error) => {
				message = [error.message, error.hint].join(' ');
			});
		} else {
			message = 'This link is incomplete. Copy the entire link, or sign in with a password.';
		}
	}
	resumeSession().then(showDashboard, () => showSignIn(message));
}

// Starts a mounted dashboard, retrying while the application or its database is unavailable.
function startMounted() {
	resumeSession().then(showDashboard, (error) => {
		byId('main').replaceChildren(h('h1', null, 'The dashboard is unavailable'));
		byId('main').hidden = false;
		showErrorBanner(error);
		if (error.status !== 401) setTimeout(startMounted, RETRY_ACCESS_MS);
	});
}

if (mounted) startMounted();
else start();
