// Takes SIGTERM and SIGINT while a worker runs.
'use strict';

const SIGNALS = ['SIGTERM', 'SIGINT'];
const CLEAN_UP = 3000; // what the program has for the code after run()

const ours = new WeakSet(); // the listeners of all workers

// Calls stop() at each signal. Returns the function that gives the signals back.
//
// A listener keeps the signal from ending the process. So if the program has no listener of its
// own, and something like a web server keeps it alive, it gets the signal again after the worker
// has ended.
function takeSignals(stop) {
	let unheard = null;
	const listener = (signal) => {
		if (process.listeners(signal).every((other) => ours.has(other))) unheard = signal;
		stop();
	};
	ours.add(listener);
	// A listener that was added by once() is gone when it has been called, so this one is first.
	for (const signal of SIGNALS) process.prependListener(signal, listener);
	return () => {
		for (const signal of SIGNALS) process.off(signal, listener);
		if (unheard === null) return;
		setTimeout(() => {
			if (process.listenerCount(unheard) === 0) process.kill(process.pid, unheard);
		}, CLEAN_UP).unref();
	};
}

module.exports = { takeSignals };
