// The frame of the dashboard: signing in, choosing a screen, and asking the server again and again.

import {
	call,
	mounted,
	Refusal,
	resume,
	signIn,
	signInByLink,
	signOut,
	takeSpent,
	who,
} from './api.js';
import { grantOn, press, say, withheld } from './actions.js';
import { valuesOf } from './addresses.js';
import { drawCharts } from './charts.js';
import dead from './dead.js';
import { h, morph, plain } from './dom.js';
import events from './events.js';
import failures from './failures.js';
import { atLeast, browserZone, clock, setServerTime, setZone, sum } from './format.js';
import groups from './groups.js';
import job from './job.js';
import overview, { noQueues } from './overview.js';
import { code, empty, title } from './parts.js';
import { mayOmit } from './problems.js';
import queue from './queue.js';
import schedules from './schedules.js';
import search from './search.js';
import workers from './workers.js';

const byId = id => document.getElementById(id);
const screens = {
	overview,
	queue,
	job,
	failures,
	dead,
	groups,
	schedules,
	workers,
	events,
	search,
};
const LINK = '#link/'; // followed by a secret that signs in once
const inMenu = ['overview', 'failures', 'dead', 'groups', 'schedules', 'workers', 'events'];

let timer = 0;
let turn = 0;
let asOf = null;
let costs = [];
let last = null; // the data that the screen shows, and its address

// What one looks at stands behind the # of the address: the screen, and what it shows.
function where() {
	const [name, ...rest] = location.hash.slice(1).split('/');
	return Object.hasOwn(screens, name)
		? { name, screen: screens[name], words: rest.map(decodeURIComponent) }
		: { name: 'overview', screen: overview, words: [] };
}

// Asks for the data of a screen, and for what the menu counts and most screens show. A new
// connection must first load the queues, so that answer comes before the larger ones.
async function load(screen, words) {
	const opened = screen === queue ? { queue: words[0] } : {};
	const queues = await call('queues', opened);
	setServerTime(queues.rows[0]?.clock);
	// A screen can need a right on the queues that it shows: on the chosen one, or else on all.
	const filters = valuesOf(words[0] || words[1]); // the schedule list begins with an empty name
	const chosen = queues.rows.find(q => q.queue === filters.queue);
	const shown = chosen ? [chosen] : queues.rows;
	const hidden = shown.filter(q => screen.right && !q[screen.right]);
	const refused = screen.right && hidden.length === shown.length;
	const [problems, own] = await Promise.all([
		call('problems', opened),
		refused ? {} : screen.load(...words),
	]);
	// In a test database, the clock of jobq can be ahead.
	return {
		...own,
		at: queues.rows[0]?.clock ?? queues.at,
		problems: problems.rows,
		hidden,
		refused,
		queues: queues.rows,
	};
}

function drawMenu(name) {
	const { problems = [], queues = [] } = last ?? {};
	const counts = { overview: problems.length, dead: sum(queues, q => q.dead) };
	const more = { overview: mayOmit(problems), dead: queues[0]?.more };
	const total = key => atLeast(counts[key], more[key]);
	morph(
		byId('screens'),
		h(
			'nav',
			{ id: 'screens', class: 'tabs', 'aria-label': 'Screens' },
			inMenu.map(key =>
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

// Draws the screen with the last data, unless those are of another address.
function draw() {
	const { screen, words } = where();
	if (last?.address !== location.hash) return;
	const notice = withheld(screen.title.toLowerCase(), last.hidden);
	if (last.refused) {
		show(
			title(last.at, screen.title),
			notice || h('section', { class: 'panel' }, noQueues()),
		);
	} else {
		const [heading, ...rest] = screen.draw(last, ...words);
		show(heading, notice, rest);
	}
}

// In the same place, only what is different changes.
function show(...content) {
	const { name, screen, words } = where();
	const place = screen.place ? `${name}/${screen.place(...words)}` : location.hash;
	const fresh = h(
		'div',
		{ id: 'main', tabindex: '-1', 'data-screen': location.hash, 'data-place': place },
		content,
	);
	drawMenu(screen.menu ?? name);
	document.title = plain(`${fresh.querySelector('h1').textContent} · ${who.database} · jobq`);
	if (byId('main').dataset.place === place) {
		morph(byId('main'), fresh);
	} else {
		const focused = byId('main').contains(document.activeElement);
		byId('main').replaceWith(fresh);
		scrollTo(0, 0);
		// The next Tab goes to its first link or button.
		if (focused) fresh.focus({ preventScroll: true });
		costs = [];
	}
	drawCharts();
}

// Shows that the numbers are old, and why.
function showTrouble(error) {
	const trouble = byId('trouble');
	trouble.hidden = !error;
	byId('main').classList.toggle('old', Boolean(error));
	if (error) {
		const old = asOf ? ` Showing data from ${clock(asOf)}.` : '';
		trouble.textContent = plain([error.message, error.hint].filter(Boolean).join(' ') + old);
	}
}

function showSignIn(why) {
	const old = asOf ? ` The data below was last updated at ${clock(asOf)}.` : '';
	byId('why').textContent = why ? plain(why + old) : '';
	byId('main').classList.toggle('old', true);
	byId('trouble').hidden = true;
	if (byId('sign-in').hidden) {
		byId('sign-in').hidden = false;
		byId('role').focus();
	}
}

// Looking shall cost the database 1 % of a core at most. So the next question comes after 200 times
// as long as it has worked for this one. A new connection, or a busy database, takes longer for the
// same work. So the shortest of the last times counts, and the first three do not.
function pause() {
	costs.push(takeSpent());
	if (costs.length < 4) return 1000;
	costs.splice(0, costs.length - 4);
	return Math.max(1000, 200 * Math.min(...costs));
}

// Asks for the data of the screen and draws it.
async function refresh() {
	const mine = ++turn;
	clearTimeout(timer);
	if (!who || document.hidden) return;
	const { screen, words } = where();
	const address = location.hash;
	takeSpent();
	try {
		const data = await load(screen, words);
		if (mine !== turn) return;
		last = { ...data, address };
		asOf = last.at;
		draw();
		showTrouble(null);
		if (data.once) return;
	} catch (error) {
		if (!(error instanceof Refusal)) throw error;
		if (mine !== turn) return;
		if (error.status === 401) {
			if (mounted) showTrouble(error);
			else showSignIn('Your session has ended. Please sign in again.');
			return;
		}
		const missing = !who.version;
		if ([403, 404].includes(error.status) && !missing) {
			const refused = error.status === 403;
			show(
				title(null, screen.title),
				h(
					'section',
					{ class: 'panel', role: 'alert' },
					refused
						? empty(
								'notice',
								`Your role cannot view this page: ${error.message}.`,
								'A queue owner can grant access, for example: ',
								code(grantOn('mail')),
							)
						: empty('search', `Not found: ${error.message}.`),
				),
			);
			return;
		}
		showTrouble(
			!missing
				? error
				: {
						message: `The database ${who.database} does not have jobq installed.`,
						hint:
							'Run CREATE EXTENSION jobq in it, ' +
							'or restart jobq-web with a different dbname in --connect.',
					},
		);
	}
	// What an outage has cost does not count for long: the dashboard is back soon after it.
	if (!screen.once)
		timer = setTimeout(refresh, byId('trouble').hidden ? pause() : Math.min(pause(), 30000));
}

function enter() {
	byId('sign-in').hidden = true;
	byId('top').hidden = byId('main').hidden = false;
	byId('database').textContent = plain([who.database, who.cluster].filter(Boolean).join(' @ '));
	byId('who').textContent = plain(who.user?.name ?? who.role);
	byId('sign-out').hidden = mounted;
	byId('main').focus();
	refresh();
}

byId('sign-in').addEventListener('submit', async () => {
	const password = byId('password').value;
	byId('password').value = '';
	byId('why').textContent = '';
	try {
		await signIn(byId('role').value, password);
		enter();
	} catch (error) {
		byId('why').textContent = plain([error.message, error.hint].filter(Boolean).join(' '));
		byId('password').focus();
	}
});

byId('sign-out').addEventListener('click', async () => {
	await signOut().catch(() => {});
	location.reload();
});

// What buttons, boxes and forms of the screens do. A function only changes what is shown.
document.addEventListener('click', event => {
	const action = event.target.closest?.('button')?.act;
	if (!byId('account').contains(event.target)) byId('account').open = false;
	if (typeof action === 'function') {
		action(refresh);
		draw();
	} else if (action) {
		press(action, refresh);
	}
});

document.addEventListener('change', event => {
	if (event.target.act) {
		event.target.act(event.target);
		draw();
	}
});

document.addEventListener('submit', event => {
	event.preventDefault();
	event.target.send?.(event.target, event.submitter);
});

document.addEventListener('keydown', event => {
	if (event.key === 'Escape') {
		byId('account').open = false;
		say('');
	} else if (event.key === '/' && !event.target.closest('input, textarea, select, dialog')) {
		event.preventDefault();
		byId('word').select();
	}
});

byId('search').send = () => {
	const word = byId('word').value.trim();
	if (word) location.hash = `#search/${encodeURIComponent(word)}`;
};

byId('zone').append(...[...new Set([browserZone, 'UTC'])].map(name => h('option', null, name)));
byId('zone').addEventListener('change', event => {
	setZone(event.target.value);
	refresh();
});
addEventListener('hashchange', () => {
	// A question belongs to the screen that has asked it.
	byId('question').close();
	if (!mounted && location.hash.startsWith(LINK)) start();
	else refresh();
});
document.addEventListener('visibilitychange', refresh);

// Signs in by the link if the address has one, or else resumes the session of the cookie.
async function start() {
	let why = '';
	if (location.hash.startsWith(LINK)) {
		const secret = location.hash.slice(LINK.length);
		history.replaceState(null, '', '#overview'); // it does not stay in the history
		if (secret) {
			await signInByLink(secret).catch(error => {
				why = [error.message, error.hint].join(' ');
			});
		} else {
			why = 'This link is incomplete. Copy the entire link, or sign in with a password.';
		}
	}
	resume().then(enter, () => showSignIn(why));
}

// Keeps trying while the application or its database is unavailable.
function startMounted() {
	resume().then(enter, error => {
		byId('main').replaceChildren(h('h1', null, 'The dashboard is unavailable'));
		byId('main').hidden = false;
		showTrouble(error);
		if (![401, 403].includes(error.status)) setTimeout(startMounted, 5000);
	});
}

if (mounted) startMounted();
else start();
