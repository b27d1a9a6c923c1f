// Turns SIGTERM and SIGINT into calls of stop(), for runUntilSignal().

// npm and the like pass on the SIGINT that the terminal has also sent to this process.
const SIGINT_DEBOUNCE_MS = 100;

// Returns the function that gives the signals back.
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
