// The first line of a stored error, from which the server derives the error kind. All libraries
// follow the same rule, which doc/reference/workers.md describes.
//
// Text is measured in words, or without its IDs, so that an ID's length cannot change the kind.

const SHORT_LINE = 8; // a first line with fewer words may be just a heading
const AFTER_SHORT_LINE = 5; // words to add; more would tend to include the job's data
const AFTER_OPENING = 20; // words to add to a line that ends in a colon or an opening bracket
const VISIBLE_BYTES = 180; // how much of a line is sure to be part of its kind
const PART_BYTES = 300; // the server reads only the start of an error

const hasWord = (text: string) => /[\p{L}\p{N}]/u.test(text);

// Truncates between words, because the dashboard cannot recognize half of a secret.
function clip(text: string): string {
	if (Buffer.byteLength(text) <= PART_BYTES) return text;
	const start = Buffer.from(text).toString('utf8', 0, PART_BYTES);
	return `${start.replace(/\uFFFD$/, '').replace(/[!#-~]*$/, '')}...`;
}

// Returns a message's first line, continued from the following lines if it says too little.
function oneLine(message: string): string {
	const [first, ...rest] = message
		.trim()
		.split('\n')
		.map((line) => line.trim());
	const opens = /[:[{(]$/.test(first) || /^\s*\n/.test(message);
	if (!opens && first.split(/\s+/).filter(hasWord).length >= SHORT_LINE) return first;
	let line = first;
	let wanted = opens ? AFTER_OPENING : AFTER_SHORT_LINE;
	for (const [i, next] of rest.entries()) {
		for (const word of next.match(/\S+/g) ?? []) {
			if (wanted === 0) {
				const last = rest.slice(i).filter(hasWord).at(-1);
				if (!last) return line;
				return opens ? `${clip(line)} [...] ${clip(last)}` : `${line} [...]`;
			}
			line += ` ${word}`;
			if (hasWord(word)) wanted--;
		}
	}
	return line;
}

// Returns whether the line has the cause's message early enough for it to be part of the kind.
function mentions(line: string, cause: string): boolean {
	const message = cause.replace(/^[\w.]+: /, '');
	const at = line.indexOf(message);
	if (at < 0) return false;
	const masked = line
		.slice(0, at + message.length)
		.replace(/[\w.:/@+-]+/g, (word) => (/[\d@]/.test(word) ? '?' : word));
	return at === 0 || Buffer.byteLength(masked) <= VISIBLE_BYTES;
}

// Returns the message on one line, followed by the first root cause that it does not mention.
function summary(message: string, rootCauses: string[]): string {
	const line = oneLine(message);
	const cause = rootCauses.map(oneLine).find((root) => !mentions(line, root));
	if (!cause) return line;
	return line ? `${clip(line)}; caused by ${cause}` : cause;
}

// Returns the parts with which a stored error begins: its summary, and any more of its message.
export function summarized(message: string, rootCauses: string[]): string[] {
	const line = summary(message, rootCauses);
	if (line.startsWith(message)) return [line];
	return message.startsWith(`${line}\n`) ? [message] : [line, message];
}
