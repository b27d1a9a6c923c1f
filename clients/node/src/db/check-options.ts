// Rejects unknown options, and suggests what the caller probably meant.

import { temporalClass, throwInvalid } from './values';

// Maps option names from BullMQ and other job queues to their jobq equivalents. If there are
// several, we suggest the first one that is valid for the call.
const OPTION_ALIASES = new Map(
	Object.entries({
		attempts: ['maxAttempts'],
		retries: ['maxAttempts'],
		maxRetries: ['maxAttempts'],
		jobId: ['uniqueKey'],
		deduplication: ['uniqueKey'],
		debounce: ['uniqueKey'],
		group: ['groupKey'],
		data: ['payload'],
		ttl: ['expiresIn', 'timeout'],
		tz: ['timezone'],
		status: ['state', 'states'],
		types: ['state', 'states'],
		start: ['offset'],
		end: ['limit'],
		asc: ['order'],
		limit: ['pageSize'],
		count: ['maxJobs'],
		queueName: ['queue', 'queues'],
		backoffStrategy: ['backoff'],
		removeOnComplete: ['keepCompleted'],
		removeOnFail: ['keepDead'],
		limiter: ['rateLimit'],
		lockDuration: ['lease'],
		lockRenewTime: ['heartbeatInterval'],
		maxStalledCount: ['onCrash'],
		sizeLimit: ['maxPayloadBytes'],
	}),
);

const queueSettingHint = (name: string) => `Set the queue's "${name}" with createQueue().`;

// Hints for BullMQ options whose jobq equivalent is configured through a different call.
const OPTION_HINTS = new Map(
	Object.entries({
		autorun: 'A worker starts only when you call run().',
		backoff: `Pass a "backoff" function to defineJob(), or a strategy to createQueue().`,
		concurrency: `Set it in the worker's "queues", as in { queues: { email: 10 } }.`,
		connection: 'The database is the first argument of enqueue() and new Worker().',
		defaultJobOptions: 'Pass job defaults directly to defineJob().',
		parent: 'Enqueue the parent with "after", or use openBatch().',
		repeat: 'Call schedule() on the job definition.',
		limiter: queueSettingHint('rateLimit'),
		lockDuration: queueSettingHint('lease'),
		maxStalledCount: queueSettingHint('onCrash'),
		removeOnComplete: queueSettingHint('keepCompleted'),
		removeOnFail: queueSettingHint('keepDead'),
		sizeLimit: queueSettingHint('maxPayloadBytes'),
	}),
);

const normalize = (name: string) => name.toLowerCase().replace(/[-_]/g, '');

// Returns the normalized name and every variant with one letter deleted. Two names share a variant
// if they differ by a missing, extra, wrong or misplaced letter.
function spellingVariants(name: string): string[] {
	const normalized = normalize(name);
	return [
		normalized,
		...Array.from(normalized, (_, i) => normalized.slice(0, i) + normalized.slice(i + 1)),
	];
}

function optionHint(option: string, known: readonly string[]): string {
	const typed = spellingVariants(option);
	const suggestion =
		known.find((name) => normalize(name) === normalize(option)) ??
		OPTION_ALIASES.get(option)?.find((name) => known.includes(name)) ??
		known.find((name) => spellingVariants(name).some((spelling) => typed.includes(spelling)));
	if (suggestion) return `Did you mean "${suggestion}"?`;
	return OPTION_HINTS.get(option) ?? `Valid options: ${known.join(', ')}`;
}

export function unknownOptionError(option: string, known: readonly string[]): TypeError {
	return new TypeError(`unknown option "${option}". ${optionHint(option, known)}`);
}

export function checkObject(options: unknown): asserts options is object {
	if (
		typeof options !== 'object' ||
		options === null ||
		Symbol.iterator in options ||
		options instanceof Date ||
		temporalClass(options)
	) {
		throwInvalid(options, 'options', 'an object');
	}
}

// Throws a TypeError unless the options are an object with only the known keys.
export function checkOptions<Options extends object>(
	options: Options,
	known: readonly (keyof Options & string)[],
): void {
	checkObject(options);
	const names: readonly string[] = known;
	const option = Object.keys(options).find((name) => !names.includes(name));
	if (option !== undefined) throw unknownOptionError(option, known);
}
