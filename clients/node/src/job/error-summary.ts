// Builds the first line of a stored error, from which the server derives the error kind. All client
// libraries follow the same rule, described in doc/reference/workers.md.
//
// Lengths are measured in words, or with IDs masked, so that an ID's length cannot change the kind.

const MIN_SUMMARY_WORDS = 8; // a first line with fewer words may be just a heading
const WORDS_AFTER_SHORT_LINE = 5; // words to append to a short line; more might include job data
const WORDS_AFTER_LEAD_IN = 20; // words to add after a trailing colon or opening bracket
const ERROR_KIND_BYTES = 180; // when grouping errors, the server may ignore text past this offset
const MAX_PART_BYTES = 300; // the server reads only the start of an error

const hasWord = (text: string) => /[\p{L}\p{N}]/u.test(text);

// Truncates at a word boundary, because the dashboard can't redact a secret that is cut in half.
function truncate(text: string): string {
	if (Buffer.byteLength(text) <= MAX_PART_BYTES) return text;
	const start = Buffer.from(text).toString('utf8', 0, MAX_PART_BYTES);
	return `${start.replace(/\uFFFD$/, '').replace(/[!#-~]*$/, '')}...`;
}

// Returns a message's first line. If that is short or just a lead-in, appends words from the
// following lines.
function toSingleLine(message: string): string {
	const [first, ...rest] = message
		.trim()
		.split('\n')
		.map((line) => line.trim());
	const isLeadIn = /[:[{(]$/.test(first) || /^\s*\n/.test(message);
	if (!isLeadIn && first.split(/\s+/).filter(hasWord).length >= MIN_SUMMARY_WORDS) return first;
	let line = first;
	let wordsLeft = isLeadIn ? WORDS_AFTER_LEAD_IN : WORDS_AFTER_SHORT_LINE;
	for (const [i, next] of rest.entries()) {
		for (const word of next.match(/\S+/g) ?? []) {
			if (wordsLeft === 0) {
				const last = rest.slice(i).filter(hasWord).at(-1);
				if (!last) return line;
				return isLeadIn ? `${truncate(line)} [...] ${truncate(last)}` : `${line} [...]`;
			}
			line += ` ${word}`;
			if (hasWord(word)) wordsLeft--;
		}
	}
	return line;
}

// Returns whether the cause's message appears early enough in the line to affect the error kind.
function includesCause(line: string, cause: string): boolean {
	const message = cause.replace(/^[\w.]+: /, '');
	const index = line.indexOf(message);
	if (index < 0) return false;
	const masked = line
		.slice(0, index + message.length)
		.replace(/[\w.:/@+-]+/g, (word) => (/[\d@]/.test(word) ? '?' : word));
	return index === 0 || Buffer.byteLength(masked) <= ERROR_KIND_BYTES;
}

// Condenses the message to one line, and appends the first root cause that the line does not
// already include.
function summaryLine(message: string, rootCauses: string[]): string {
	const line = toSingleLine(message);
	const cause = rootCauses.map(toSingleLine).find((root) => !includesCause(line, root));
	if (!cause) return line;
	return line ? `${truncate(line)}; caused by ${cause}` : cause;
}

// Returns the opening parts of a stored error: the summary line, then the full message unless that
// would be redundant.
export function prependSummary(message: string, rootCauses: string[]): string[] {
	const line = summaryLine(message, rootCauses);
	if (line.startsWith(message)) return [line];
	return message.startsWith(`${line}\n`) ? [message] : [line, message];
}
