// Stops the worker on SIGTERM or SIGINT, for runUntilSignal().

// One Ctrl-C can deliver SIGINT twice: from the terminal, and forwarded by a wrapper such as npm.
const SIGINT_DEBOUNCE_MS = 100;

// Returns a function that removes the signal handlers.
export function installSignalHandlers(worker: { stop(grace?: number): unknown }): () => void {
	let firstSigint: number | null = null;
	const onSigterm = () => worker.stop();
	const onSigint = () => {
		const now = performance.now();
		firstSigint ??= now;
		worker.stop(now - firstSigint > SIGINT_DEBOUNCE_MS ? 0 : undefined);
	};
	process.on('SIGTERM', onSigterm);
	process.on('SIGINT', onSigint);
	return () => {
		process.off('SIGTERM', onSigterm);
		process.off('SIGINT', onSigint);
	};
}
