// Rejects unknown options, and suggests what the caller probably meant.

import { refuse } from './values';

// Names from BullMQ and other queues. The first alternative that the call accepts is suggested.
const ALTERNATIVES = new Map(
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

const queueSetting = (name: string) => `Set the queue's "${name}" with createQueue().`;

// BullMQ options whose counterpart belongs to another call.
const ADVICE = new Map(
	Object.entries({
		autorun: 'A worker starts only when you call run().',
		backoff: `Pass a "backoff" function to defineJob(), or a strategy to createQueue().`,
		concurrency: `Set it in the worker's "queues", as in { queues: { email: 10 } }.`,
		connection: 'The database is the first argument of enqueue() and new Worker().',
		defaultJobOptions: 'Pass job defaults directly to defineJob().',
		parent: 'Enqueue the parent with "after", or use openBatch().',
		repeat: 'Call schedule() on the job definition.',
		limiter: queueSetting('rateLimit'),
		lockDuration: queueSetting('lease'),
		maxStalledCount: queueSetting('onCrash'),
		removeOnComplete: queueSetting('keepCompleted'),
		removeOnFail: queueSetting('keepDead'),
		sizeLimit: queueSetting('maxPayloadBytes'),
	}),
);

const normalize = (name: string) => name.toLowerCase().replace(/[-_]/g, '');

// Returns the name, and the name without each of its letters. Two names have one of these in common
// if they differ by a missing, extra, wrong or misplaced letter.
function spellings(name: string): string[] {
	const plain = normalize(name);
	return [plain, ...Array.from(plain, (_, i) => plain.slice(0, i) + plain.slice(i + 1))];
}

function hintFor(option: string, known: readonly string[]): string {
	const typed = spellings(option);
	const meant =
		known.find((name) => normalize(name) === normalize(option)) ??
		ALTERNATIVES.get(option)?.find((name) => known.includes(name)) ??
		known.find((name) => spellings(name).some((spelling) => typed.includes(spelling)));
	if (meant) return `Did you mean "${meant}"?`;
	return ADVICE.get(option) ?? `Valid options: ${known.join(', ')}`;
}

export function unknownOption(option: string, known: readonly string[]): TypeError {
	return new TypeError(`unknown option "${option}". ${hintFor(option, known)}`);
}

export function checkObject(options: unknown): asserts options is object {
	if (
		typeof options !== 'object' ||
		options === null ||
		Symbol.iterator in options ||
		options instanceof Date
	) {
		refuse(options, 'options', 'an object');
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
	if (option !== undefined) throw unknownOption(option, known);
}
