// Sends the worker's structured log messages to the application's logger.

import { errorText } from '../job/error-text';

/**
 * Receives the worker's log messages. A pino or winston logger works directly. Messages about a job
 * have the fields `job_id`, `job_name`, `queue` and `attempt`, plus `err` if the handler failed.
 */
export type Logger = Record<
	'info' | 'warn' | 'error',
	(fields: Record<string, unknown>, message: string) => void
>;

export type LogLevel = 'info' | 'warn' | 'error';
export type LogFields = Record<string, unknown>;

// What identifies a job in a log message.
interface LoggedJob {
	id: string;
	name: string;
	queue: string;
	attempt: number;
	toString(): string;
}

type WinstonLogger = Record<LogLevel, (entry: object) => unknown>;

const isWinston = (logger: object): logger is WinstonLogger => 'transports' in logger;

const LEVELS: LogLevel[] = ['info', 'warn', 'error'];

const CONTROL_CHARACTERS = /[\p{Cc}\u2028\u2029]/gu;

function escapeControls(text: string): string {
	return text.replace(CONTROL_CHARACTERS, (character) =>
		character === '\n' ? '\\n' : `\\u${character.charCodeAt(0).toString(16).padStart(4, '0')}`,
	);
}

// Only our own prefix can start a line, so that a job's name, key or error cannot forge a message.
function printToStderr({ err }: LogFields, message: string): void {
	const lines = [`jobq: ${message}`, ...(err === undefined ? [] : errorText(err).split('\n'))];
	console.error(lines.map(escapeControls).join('\n  '));
}

// winston takes the message and its fields as one object, and would serialize an Error as {}.
function adaptWinston(winston: WinstonLogger): Logger {
	const method = (level: LogLevel) => (fields: LogFields, message: string) => {
		const error = 'err' in fields ? { err: errorText(fields.err) } : {};
		return winston[level]({ ...fields, ...error, message });
	};
	return { info: method('info'), warn: method('warn'), error: method('error') };
}

/** @internal */
export class WorkerLog {
	#logger;

	// The logger's methods take (fields, message), as in pino.
	constructor(
		logger: Logger = { info: printToStderr, warn: printToStderr, error: printToStderr },
	) {
		if (!LEVELS.every((level) => typeof logger?.[level] === 'function')) {
			throw new TypeError(
				'logger must have info, warn and error methods that take (fields, message)',
			);
		}
		this.#logger = isWinston(logger) ? adaptWinston(logger) : logger;
	}

	write(level: LogLevel, message: string, fields: LogFields = {}): void {
		// A broken logger must not affect jobs, or crash the process with an unhandled rejection.
		const onLoggerError = (err: unknown) =>
			printToStderr({ err }, `${message} (written to stderr because the logger failed)`);
		try {
			Promise.resolve(this.#logger[level](fields, message)).catch(onLoggerError);
		} catch (error) {
			onLoggerError(error);
		}
	}

	// Logs a message about a job, prefixed with "job <id> (<name>)".
	job(level: LogLevel, run: LoggedJob, message: string, extra?: LogFields): void {
		const fields = { job_id: run.id, job_name: run.name, queue: run.queue };
		this.write(level, `${run.toString()} ${message}`, {
			...fields,
			attempt: run.attempt,
			...extra,
		});
	}
}
