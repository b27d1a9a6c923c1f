// Kills a child's process group when its worker dies, even if the handler blocks the event loop.
//
// The worker holds one end of a pipe and never writes to it. A thread in the child waits for the
// operating system to close that pipe.

import type { StdioOptions } from 'child_process';
import { Worker as Thread } from 'worker_threads';

export const CHILD_STDIO = ['inherit', 'inherit', 'inherit', 'ipc', 'pipe'] satisfies StdioOptions;
export const WATCHDOG_FD = CHILD_STDIO.indexOf('pipe');
export const EXIT_TIMEOUT_MS = 3000; // time allowed for an idle child's exit listeners

// The thread's code is inlined as a string, because bundlers would not include a separate file.
const WATCHDOG_SOURCE = `
	const { Socket } = require('net');
	const { workerData: busy } = require('worker_threads');
	const kill = () => process.kill(0, 'SIGKILL');
	new Socket({ fd: ${WATCHDOG_FD}, writable: false })
		.on('error', () => {})
		.on('close', () => setTimeout(kill, Atomics.load(busy, 0) ? 0 : ${EXIT_TIMEOUT_MS}))
		.resume();`;

// Watches the child's end of the pipe. The process must have been started with CHILD_STDIO.
export class ParentWatchdog {
	#busy = new Int32Array(new SharedArrayBuffer(4));

	constructor() {
		new Thread(WATCHDOG_SOURCE, {
			eval: true,
			execArgv: [],
			env: {},
			workerData: this.#busy,
		}).unref();
	}

	// True while a handler is running. If the worker dies, a busy child is killed immediately.
	get isBusy() {
		return Atomics.load(this.#busy, 0) === 1;
	}

	set isBusy(value) {
		Atomics.store(this.#busy, 0, Number(value));
	}
}
