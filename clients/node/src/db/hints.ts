// Adds DETAIL and HINT lines to database errors. Drivers keep these fields out of the message,
// which is often all that an application logs.

// The error fields of all supported drivers, and the places where ORMs keep the driver's error.
interface DatabaseError {
	code?: string;
	originalCode?: string;
	detail?: string;
	hint?: string;
	syscall?: string;
	errors?: DatabaseError[];
	cause?: DatabaseError;
	driverError?: DatabaseError;
	parent?: DatabaseError;
	meta?: { driverAdapterError?: DatabaseError };
}

const CONNECTION_HINT =
	'Check that PostgreSQL is running, and that the database URL has the right ' +
	'host, port, database, user and password.';

const CERTIFICATE_HINT =
	"Unlike libpq, pg verifies the server's certificate even with sslmode=require. Add " +
	'sslrootcert=FILE to the URL, with the certificate of its authority, or use ' +
	'sslmode=no-verify to encrypt without verifying.';
const CERTIFICATE_ERRORS = /SELF_SIGNED_CERT|^UNABLE_TO_(VERIFY_LEAF|GET_ISSUER)|CERT_ALTNAME/;

// Hints for errors that PostgreSQL raises before any jobq code runs, by SQLSTATE.
const SETUP_HINTS: Record<string, string> = {
	'28000': CONNECTION_HINT,
	'28P01': CONNECTION_HINT,
	'3D000': CONNECTION_HINT,
	'3F000': 'Run CREATE EXTENSION jobq in this database, or check the database URL.',
	'42P01': 'If jobq is not installed in this database, run CREATE EXTENSION jobq.',
	'42501':
		"Ask the queue's owner to give this role access with jobq.grant_queue(). " +
		'Creating queues also requires EXECUTE on jobq.create_queue().',
};

function setupHint(error: DatabaseError): string | undefined {
	// If a host has several addresses, Node.js reports an AggregateError.
	const { syscall, code = '' } = error.errors?.[0] ?? error;
	if (CERTIFICATE_ERRORS.test(code)) return CERTIFICATE_HINT;
	if (syscall === 'connect' || syscall === 'getaddrinfo') return CONNECTION_HINT;
	return SETUP_HINTS[error.originalCode ?? error.code ?? ''];
}

// Appends the error's detail and hint to a message, unless the message already includes them.
export function withHints(message: string, thrown: unknown): string {
	const outer = (thrown ?? {}) as DatabaseError;
	const error =
		outer.meta?.driverAdapterError?.cause ??
		outer.driverError ??
		outer.parent ??
		outer.cause ??
		outer;
	const hint = error.hint ?? (error.detail ? undefined : setupHint(error));
	const line = (label: string, text?: string) =>
		text && !message.includes(text) ? `\n${label}: ${text}` : '';
	return message + line('DETAIL', error.detail) + line('HINT', hint);
}

// Extends the error's message in place, so that its class and other properties are preserved.
export function addHints(thrown: unknown): void {
	const error = (thrown ?? {}) as Partial<Error>;
	const { message, stack } = error;
	if (typeof message !== 'string') return;
	const extended = withHints(message, error);
	if (extended === message) return;
	// Unlike an assignment, Reflect.set() does not throw if the property is read-only.
	Reflect.set(error, 'message', extended);
	// Node.js prints the stack, which has its own copy of the message.
	Reflect.set(
		error,
		'stack',
		stack?.replace(message || /$/m, () => extended),
	);
}

function errorMessage(thrown: unknown): string {
	const error = thrown as Partial<AggregateError> | undefined;
	return error?.message || error?.errors?.map(errorMessage).join('; ') || String(thrown);
}

// Formats a database or network error for the log, including its detail and hint.
export function describeError(thrown: unknown): string {
	return withHints(errorMessage(thrown), thrown);
}
