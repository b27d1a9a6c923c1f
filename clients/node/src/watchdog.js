// Ends the process of a handler if its worker cannot do that, because it is dead or frozen.
//
// While a job runs, the worker says again and again how long it may still run. The watchdog hears
// that in a thread and on a pipe of its own, because the handler may block the event loop.
'use strict';

const { setInterval, clearInterval } = require('timers');
const { Worker: Thread } = require('worker_threads');

// The method of a job that returns the milliseconds until its lease or its timeout ends. The symbol
// is global, because the job can come from another copy of the library.
const TIME_LEFT = Symbol.for('jobq.timeLeft');

const STDIO = ['inherit', 'inherit', 'inherit', 'ipc', 'pipe'];
const PIPE = STDIO.indexOf('pipe');
const FEED_EVERY = 250;
const LEAST = 1000; // a worker that is not silent for so long aborts and kills the handler itself
const EXIT_WITHIN = 3000; // for the listeners of exit
const MOST = 2 ** 31 - 1; // of a timer

// Each line has milliseconds, or 0 for no job. If this process has been stopped, lines can be
// waiting when the timer ends, so they get a moment. Without a job, the process has time to exit.
const WATCHDOG = `
	const kill = () => process.kill(0, 'SIGKILL');
	const input = new (require('net').Socket)({ fd: ${PIPE}, writable: false });
	let timer = null;
	const orphaned = () => setTimeout(kill, timer === null ? ${EXIT_WITHIN} : 0);
	require('readline').createInterface({ input }).on('error', orphaned).on('close', orphaned)
		.on('line', (line) => {
			clearTimeout(timer);
			timer = line > 0 ? setTimeout(() => (timer = setTimeout(kill, 100)), +line) : null;
		});`;

// For the process of the handler, which must have been started with STDIO.
function startWatchdog() {
	new Thread(WATCHDOG, { eval: true, execArgv: [], env: {} }).unref();
}

// The worker's end of the pipe.
class Watchdog {
	#pipe;
	#timer = null;

	// A process that could not be started has no pipes. An error also means that it has ended.
	constructor(child) {
		this.#pipe = child.stdio?.[PIPE]?.on('error', () => {});
		this.#pipe?.unref?.();
	}

	watch(job) {
		if (!job[TIME_LEFT]) return; // it has no lease, as in perform()
		const feed = () => this.#send(Math.min(Math.max(job[TIME_LEFT](), LEAST), MOST));
		this.#timer = setInterval(feed, FEED_EVERY);
		feed();
	}

	rest() {
		clearInterval(this.#timer);
		this.#send(0);
	}

	#send(milliseconds) {
		this.#pipe?.write(`${Math.round(milliseconds)}\n`);
	}
}

module.exports = { STDIO, TIME_LEFT, Watchdog, startWatchdog };
