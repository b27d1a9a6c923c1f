/*-------------------------------------------------------------------------
 *
 * error_kind.c
 *		Normalizes an error message to its "kind", so that similar errors can be grouped.
 *
 * The result is stored in an index on jobq_internal.dead_letter, so changing the logic requires a
 * REINDEX.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "utils/builtins.h"

#include "base/utf8.h"
#include "store/columns.h"
#include "store/error_kind.h"
#include "store/slot.h"

#define MAX_INPUT_BYTES 1000 /* how much of the message we examine */
/* Maximum length of the normalized line or, if it includes a root cause, of the root cause. */
#define MAX_KIND_BYTES 200
/* Maximum length of the text that precedes a root cause. */
#define MAX_OUTER_MESSAGE_BYTES 160

#define FIRST_EPHEMERAL_PORT 32768 /* Linux's default */

/* Is c a word delimiter? Non-ASCII bytes are treated as word characters. */
static bool
is_word_delimiter(char c)
{
	if (c >= 'a' && c <= 'z')
		return false;
	return (unsigned char) c <= ' ' || strchr("\"'`()[]{}<>=|", c) != NULL;
}

/* A number is an error code if the preceding word ends with label and it lies in min..max. */
static const struct
{
	const char *label;
	int min;
	int max;
} error_code_patterns[] = {
	{"code", 0, 999},       {"errno", 0, 9999},     {"error", 400, 599},  {"exception", 400, 599},
	{"http", 100, 599},     {"http/1.1", 100, 599}, {"http/2", 100, 599}, {"response", 400, 599},
	{"returned", 400, 599}, {"signal", 1, 64},      {"smtp", 400, 599},   {"sqlstate", 0, 99999},
	{"status", 0, 999},
};

/*
 * Return true if an n-byte word is an error code, like the numbers in "HTTP 503", "exit status 2"
 * and "429 Too Many Requests". The word lies within the line that runs from "line" to "end".
 */
static bool
is_error_code(const char *line, const char *end, const char *word, int n)
{
	const char *next = word + n + 1;
	int value = 0;

	for (int i = 0; i < n; i++)
	{
		if (n > 5 || word[i] < '0' || word[i] > '9')
			return false;
		value = 10 * value + word[i] - '0';
	}
	if (value >= 400 && value <= 599 && next < end && word[n] == ' ' && *next >= 'A' &&
		*next <= 'Z')
		return true;
	while (word > line && (is_word_delimiter(word[-1]) || word[-1] == ':'))
		word--;
	for (int i = 0; i < lengthof(error_code_patterns); i++)
	{
		int length = strlen(error_code_patterns[i].label);

		if (value >= error_code_patterns[i].min && value <= error_code_patterns[i].max &&
			word - line >= length &&
			pg_strncasecmp(word - length, error_code_patterns[i].label, length) == 0)
			return true;
	}
	return false;
}

/*
 * If a word is an IPv4 address and port, such as "10.0.0.7:6379", return the length of the ":6379"
 * suffix. Otherwise return 0. Ephemeral ports don't count, since they differ for each connection.
 */
static int
port_length(const char *word, int n)
{
	int dots = 0;
	int colon = 0;
	int port = 0;

	for (int i = 0; i < n; i++)
	{
		if (word[i] >= '0' && word[i] <= '9')
			port = colon ? Min(10 * port + word[i] - '0', FIRST_EPHEMERAL_PORT) : 0;
		else if (word[i] == '.' && !colon)
			dots++;
		else if (word[i] == ':' && !colon && dots == 3)
			colon = i;
		else
			return 0;
	}
	return colon && port < FIRST_EPHEMERAL_PORT ? n - colon : 0;
}

/*
 * Copy an n-byte word to dst and return the new end of the output. A word containing a digit or "@"
 * probably varies from job to job, so we replace it with "?". Error codes and service ports are
 * preserved.
 */
static char *
copy_or_mask_word(char *dst, const char *line, const char *line_end, const char *word, int n)
{
	int end = n;

	while (end > 1 && strchr(".,:;!?", word[end - 1]))
		end--;
	for (int i = 0; i < end; i++)
		if ((word[i] >= '0' && word[i] <= '9') || word[i] == '@')
		{
			if (is_error_code(line, line_end, word, end))
				break;
			*dst++ = '?';
			end -= port_length(word, end);
			word += end;
			n -= end;
			break;
		}
	memcpy(dst, word, n);
	return dst + n;
}

/* Clip a length of n bytes to max_bytes, without splitting a character. */
static int
clip_length(const char *bytes, int n, int max_bytes)
{
	return utf8_clip(bytes, n, max_bytes);
}

/*
 * Return the start of an error's first nonblank line, and set *end to its end. Only the first
 * MAX_INPUT_BYTES are examined.
 */
static const char *
first_line(const text *error, const char **end)
{
	const char *pos = VARDATA_ANY(error);
	const char *newline;

	*end = pos + clip_length(pos, VARSIZE_ANY_EXHDR(error), MAX_INPUT_BYTES);
	while (pos < *end && (unsigned char) *pos <= ' ')
		pos++;
	newline = memchr(pos, '\n', *end - pos);
	if (newline)
		*end = newline;
	return pos;
}

/* Return a copy of the part of an error that determines its kind. */
char *
store_error_first_line(const text *error)
{
	const char *end;
	const char *pos = first_line(error, &end);

	return pnstrdup(pos, end - pos);
}

/* Return a dead letter's last error, falling back to its reason column. */
text *
store_dead_letter_error(TupleTableSlot *row)
{
	text *error = slot_text(row, Anum_dead_letter_last_error);

	return error ? error : slot_text(row, Anum_dead_letter_reason);
}

/*
 * Truncate a normalized error line.
 *
 * The client libraries may append a root cause (or the last line of a long message) after one of
 * the markers below. We truncate the two parts separately, so that a long outer message can't crowd
 * out the cause.
 */
static text *
truncate_error_kind(char *kind)
{
	static const char *const markers[] = {"; caused by ", " [...] "};
	char *cause = kind;
	int outer_length;
	int cause_length;

	for (int i = 0; i < lengthof(markers); i++)
		for (char *pos = strstr(cause, markers[i]); pos; pos = strstr(pos + 1, markers[i]))
			cause = pos;
	outer_length = clip_length(kind, cause - kind, MAX_OUTER_MESSAGE_BYTES);
	cause_length = clip_length(cause, strlen(cause), MAX_KIND_BYTES);
	memmove(kind + outer_length, cause, cause_length);
	return cstring_to_text_with_len(kind, outer_length + cause_length);
}

/* Return an error's kind: its first line, with job-specific values masked out. */
text *
store_error_kind(const text *error)
{
	const char *end;
	const char *pos = first_line(error, &end);
	const char *line = pos;
	char *kind = palloc(end - pos + 1);
	char *dst = kind;

	/* This line has only a SQLSTATE and, since 1.0.0-rc4, a hash. We would mask both. */
	if ((end - pos == strlen(COMMAND_FAILED " (SQLSTATE 42P01)") ||
		 end - pos == strlen(COMMAND_FAILED " (SQLSTATE 42P01) #0123abcd")) &&
		strncmp(pos, COMMAND_FAILED, strlen(COMMAND_FAILED)) == 0)
		return cstring_to_text_with_len(pos, end - pos);
	while (pos < end)
	{
		const char *word = pos;

		while (pos < end && !is_word_delimiter(*pos))
			pos++;
		if (pos > word)
			dst = copy_or_mask_word(dst, line, end, word, pos - word);
		else
			*dst++ = *pos++;
	}
	while (dst > kind && (unsigned char) dst[-1] <= ' ')
		dst--;
	*dst = '\0';
	return truncate_error_kind(kind);
}
