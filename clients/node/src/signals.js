// Takes SIGTERM and SIGINT while a worker runs.
'use strict';

const SIGNALS = ['SIGTERM', 'SIGINT'];
const CLEAN_UP = 3000; // what the program has for the code after run()

// All workers share one listener, because Node.js warns of more than ten.
const stops = new Set();
let unheard = null; // a signal for which the program had no listener

function listener(signal) {
	if (process.listenerCount(signal) === 1) unheard = signal;
	for (const stop of stops) stop();
}

// Calls stop() at each signal. Returns the function that gives the signals back.
//
// A listener keeps the signal from ending the process. So if the program has no listener of its
// own, and something like a web server keeps it alive, it gets the signal again after the last
// worker has ended.
function takeSignals(stop) {
	// A listener that was added by once() is gone when it has been called, so this one is first.
	if (stops.size === 0) for (const signal of SIGNALS) process.prependListener(signal, listener);
	stops.add(stop);
	return () => {
		stops.delete(stop);
		if (stops.size > 0) return;
		for (const signal of SIGNALS) process.off(signal, listener);
		const again = unheard;
		unheard = null;
		if (again === null) return;
		setTimeout(() => {
			if (process.listenerCount(again) === 0) process.kill(process.pid, again);
		}, CLEAN_UP).unref();
	};
}

module.exports = { takeSignals };
