// Keeps the stores of AsyncLocalStorage apart: no job sees those of the code that has started the
// worker, nor those of another job.
'use strict';

const { AsyncResource } = require('async_hooks');

// The WebAssembly module (module (import "a" "b" (func)) (start 0)), which only calls a.b().
const CALLER = [
	...[0, 0x61, 0x73, 0x6d, 1, 0, 0, 0],
	...[1, 4, 1, 0x60, 0, 0],
	...[2, 7, 1, 1, 0x61, 1, 0x62, 0, 0],
	...[8, 1, 0],
];

// Returns a function that calls another one in a context where no AsyncLocalStorage has a store.
//
// Node.js has no call for that. Each timer, promise and socket inherits the stores of its creator,
// and even this module may be loaded in a request. But the engine starts a WebAssembly module in a
// task of its own, which inherits nothing. Without WebAssembly, the context is that of the caller.
async function emptyContext() {
	let resource = new AsyncResource('jobq');
	const b = () => {
		resource = new AsyncResource('jobq');
	};
	const starting = globalThis.WebAssembly?.instantiate(Uint8Array.from(CALLER), { a: { b } });
	await starting?.catch(() => {}); // a sandbox can forbid it
	return (work) => resource.runInAsyncScope(apart, null, work);
}

// Calls the function. What it puts into an AsyncLocalStorage with enterWith() stays with it.
function apart(work) {
	return new AsyncResource('jobq').runInAsyncScope(work);
}

module.exports = { emptyContext, apart };
