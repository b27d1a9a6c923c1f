/*-------------------------------------------------------------------------
 *
 * reason.c
 *		Builds the sentences that explain why jobs are waiting, each with a suggested fix.
 *
 * The SQL functions return the sentences as rows. The column fix is a statement for a person, and
 * from fix_function and fix_arguments a program can make a button for the same call.
 *
 * An administrator reads and runs these texts, but producers have chosen the names and errors in
 * them. So the other files pass such strings as they are, and only reason_fill_columns() escapes them.
 *
 * All strings live in the memory context of the caller.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_type.h"
#include "funcapi.h"
#include "lib/stringinfo.h"
#include "utils/builtins.h"
#include "utils/fmgrprotos.h"
#include "utils/json.h"
#include "utils/jsonb.h"
#include "utils/numeric.h"
#include "utils/timestamp.h"
#include "utils/tuplestore.h"

#include "base/compat.h"
#include "base/result.h"
#include "base/utf8.h"
#include "cache/queue_cache.h"
#include "cache/spi.h"
#include "monitoring/reason.h"

/* A message quotes so many characters of an error. */
#define MAX_QUOTED_ERROR_CHARS 200

#define NUM_REASON_COLUMNS 5

/*
 * The fixes that only let jobs run which were meant to run. Any other one needs a decision, so it
 * is written as a comment, which \gexec passes over. So is one of these where it can do harm.
 */
static const char *const safe_fix_functions[] = {
	"end_leases",      "redrive",      "resume_group",   "resume_queue",
	"resume_schedule", "run_schedule", "start_handlers", "unblock_group"};

/* The characters with which a message could fake a line or a column, or hide or reverse text. */
static const struct
{
	pg_wchar first;
	pg_wchar last;
} deceptive_char_ranges[] = {
	{0x0000, 0x001f}, /* controls */
	{'|', '|'},       /* the border of psql's columns */
	{0x007f, 0x00a0}, /* controls, and a space */
	{0x061c, 0x061c}, /* a mark of direction */
	{0x2000, 0x200b}, /* spaces */
	{0x200e, 0x200f}, /* marks of direction */
	{0x2028, 0x202f}, /* ends of lines, and changes of direction */
	{0x205f, 0x206f}, /* invisible characters, and changes of direction */
	{0x2500, 0x257f}, /* the borders of psql's line style unicode */
	{0x3000, 0x3000}, /* a space */
};

static char *format_text(const char *format, va_list args) pg_attribute_printf(1, 0);

/* Returns the text of a buffer, and frees the buffer. Most texts fill only a small part of it. */
static char *
copy_and_free_buffer(StringInfo buf)
{
	char *result = pnstrdup(buf->data, buf->len);

	pfree(buf->data);
	return result;
}

/* Returns the formatted text. */
static char *
format_text(const char *format, va_list args)
{
	StringInfoData buf;
	int save_errno = errno;

	initStringInfo(&buf);
	for (;;)
	{
		va_list copy;
		int needed;

		errno = save_errno;
		va_copy(copy, args);
		needed = appendStringInfoVA(&buf, format, copy);
		va_end(copy);
		if (needed == 0)
			return copy_and_free_buffer(&buf);
		enlargeStringInfo(&buf, needed);
	}
}

/* Adds a sentence to the list, which begins as ReasonList list = {0}. */
void
reason_add(ReasonList *list, const char *kind, const char *format, ...)
{
	Reason *reason;
	va_list args;

	if (list->count == list->capacity)
	{
		list->capacity = Max(2 * list->capacity, 16);
		list->reasons = list->reasons ? repalloc(list->reasons, list->capacity * sizeof(Reason))
									  : palloc(list->capacity * sizeof(Reason));
	}
	reason = &list->reasons[list->count++];
	memset(reason, 0, sizeof(*reason));
	reason->kind = kind;
	va_start(args, format);
	reason->message = format_text(format, args);
	va_end(args);
}

/* Adds a copy of a sentence of another list. */
void
reason_add_copy(ReasonList *list, const Reason *reason)
{
	reason_add(list, reason->kind, "%s", reason->message);
	list->reasons[list->count - 1] = *reason;
}

/* Names the function that changes what the last sentence reports. */
void
reason_set_fix(ReasonList *list, const char *fix_function, const char *arguments)
{
	Reason *reason = &list->reasons[list->count - 1];

	reason->fix_function = fix_function;
	reason->fix_arguments = arguments;
}

/*
 * Does the same with a statement that is no call of jobq. It must do no harm, and must not contain
 * a name that a user has chosen.
 */
void
reason_set_fix_command(ReasonList *list, const char *command)
{
	list->reasons[list->count - 1].fix_command = command;
}

/* Returns the arguments of a call that fixes a problem. The format is a JSON object. */
const char *
reason_format_args(const char *format, ...)
{
	va_list args;
	char *result;

	va_start(args, format);
	result = format_text(format, args);
	va_end(args);
	return result;
}

/* Returns a string as JSON. */
const char *
reason_quote_json(const char *value)
{
	StringInfoData buf;

	initStringInfo(&buf);
	escape_json(&buf, value);
	return copy_and_free_buffer(&buf);
}

/*
 * Returns the beginning of the first line of an error, for a message. A dead letter without an
 * error has its reason instead, and max_attempts would read like the name of an error.
 */
const char *
reason_format_error(const char *line)
{
	if (strcmp(line, "max_attempts") == 0)
		return "(no error text)";
	return pnstrdup(line, utf8_clip_chars(line, MAX_QUOTED_ERROR_CHARS));
}

/* Appends a job's error to a message, and keeps the original message as the description. */
void
reason_append_error(Reason *reason, const char *line)
{
	reason->description = reason->message;
	reason->message = psprintf("%s Last error: %s", reason->message, reason_format_error(line));
}

/* Returns a time in whole seconds, as the settings of the session show it. */
const char *
reason_format_time(TimestampTz t)
{
	if (!TIMESTAMP_NOT_FINITE(t))
		t -= t % USECS_PER_SEC;
	return DatumGetCString(DirectFunctionCall1(timestamptz_out, TimestampTzGetDatum(t)));
}

/*
 * Appends a text, and writes some of its characters as in an E'' string. Only in UTF-8 is a code
 * point sure to give the same bytes again.
 */
static void
append_escaped(StringInfo out, const char *string, bool (*needs_escape)(pg_wchar c))
{
	for (int bytes; *string != '\0'; string += bytes)
	{
		pg_wchar c = utf8_decode(string, &bytes);

		if (!needs_escape(c))
			appendBinaryStringInfo(out, string, bytes);
		else if (c == '\n')
			appendStringInfoString(out, "\\n");
		else if (c > 0x7f && GetDatabaseEncoding() == PG_UTF8)
			appendStringInfo(out, c > 0xffff ? "\\U%08x" : "\\u%04x", c);
		else
			for (int i = 0; i < bytes; i++)
				appendStringInfo(out, "\\x%02x", (unsigned char) string[i]);
	}
}

static bool
is_deceptive_char(pg_wchar c)
{
	for (int i = 0; i < lengthof(deceptive_char_ranges); i++)
		if (c >= deceptive_char_ranges[i].first && c <= deceptive_char_ranges[i].last)
			return true;
	return false;
}

/* Returns a message as one line. A run of spaces could push a text to the next one. */
static char *
sanitize_message(const char *message)
{
	StringInfoData buf;
	int n = 0;

	initStringInfo(&buf);
	append_escaped(&buf, message, is_deceptive_char);
	for (int i = 0; i < buf.len; i++)
		if (buf.data[i] != ' ' || buf.data[i + 1] != ' ')
			buf.data[n++] = buf.data[i];
	buf.len = n;
	return copy_and_free_buffer(&buf);
}

/*
 * A literal has only printable ASCII, so that no terminal or client encoding changes it. It has
 * nothing that ends it or a statement, or that a shell expands in psql -c "..".
 */
static bool
is_unsafe_in_literal(pg_wchar c)
{
	return c < ' ' || c > '~' || strchr("'\\;|\"$`!", (int) c) != NULL;
}

/* Appends a literal that means the same with either value of standard_conforming_strings. */
static void
append_literal(StringInfo out, const char *string)
{
	StringInfoData escaped;

	initStringInfo(&escaped);
	append_escaped(&escaped, string, is_unsafe_in_literal);
	appendStringInfo(out, "%s'%s'", strchr(escaped.data, '\\') ? "E" : "", escaped.data);
	pfree(escaped.data);
}

/* Returns a string as an SQL literal that is safe to use in a fix. */
const char *
reason_quote_literal(const char *value)
{
	StringInfoData buf;

	initStringInfo(&buf);
	append_literal(&buf, value);
	return copy_and_free_buffer(&buf);
}

static bool
is_safe_fix(const char *function)
{
	for (int i = 0; i < lengthof(safe_fix_functions); i++)
		if (strcmp(safe_fix_functions[i], function) == 0)
			return true;
	return false;
}

/*
 * Returns a sentence on the harm of a call that runs dead jobs again, or NULL if it does none or is
 * another call. Only a job that still blocks its ordered group returns to its old place. This looks
 * at 1,000 dead letters, so a call for more of them counts as harmful.
 */
static const char *
get_redrive_warning(const char *function, Datum arguments)
{
	static SpiStatement out_of_order_query = {
		.sql = "SELECT FROM (SELECT d.* FROM jsonb_array_elements_text($1 -> 'job_ids') i"
			   " CROSS JOIN LATERAL (SELECT d.id, d.group_key FROM jobq_internal.dead_letter d"
			   " WHERE d.id = i::bigint OFFSET 0) d"
			   " UNION ALL (SELECT d.id, d.group_key FROM jobq_internal.dead_letter d"
			   " WHERE $1 ? 'error_kind' AND d.queue_id = $2"
			   " AND jobq._error_kind(coalesce(d.last_error, d.reason)) COLLATE \"C\""
			   " = $1 ->> 'error_kind' ORDER BY d.died, d.id LIMIT 1000)) d"
			   " WHERE d.group_key IS NOT NULL AND d.id IS DISTINCT FROM"
			   " (SELECT b.dead_job FROM jobq_internal.blocked_group b WHERE b.group_id ="
			   " (SELECT max(g.id) FROM jobq_internal.job_group g"
			   " WHERE g.queue_id = $2 AND g.group_key = d.group_key)) LIMIT 1",
		.expected = SPI_OK_SELECT,
		.nargs = 2,
		.argtypes = {JSONBOID, INT4OID}};
	bool is_redrive = strcmp(function, "redrive") == 0;
	const QueueInfo *queue;
	JsonbValue max_jobs;

	if (!is_redrive && strcmp(function, "unblock_group") != 0)
		return NULL;
	queue = queue_find(DatumGetTextPP(
		DirectFunctionCall2(jsonb_object_field_text, arguments, CStringGetTextDatum("queue"))));
	if (queue == NULL)
		return NULL;
	if (queue->dead_letter_queue != 0)
		return DUPLICATE_WORK_WARNING;
	if (!is_redrive || queue_is_parallel(queue))
		return NULL;
	if (spi_run_standalone(&out_of_order_query, (Datum[]){arguments, Int32GetDatum(queue->id)},
						   NULL) > 0)
		return "Retrying may run jobs in a FIFO group out of order.";
	if (getKeyJsonValueFromContainer(&DatumGetJsonbP(arguments)->root, "max_jobs",
									 strlen("max_jobs"), &max_jobs) &&
		DatumGetInt32(DirectFunctionCall1(numeric_int4, NumericGetDatum(max_jobs.val.numeric))) >
			1000)
		return "There are too many jobs to check whether retrying would run a FIFO group out"
			   " of order.";
	return NULL;
}

/* Returns a message with one more sentence. A quoted error stays at the end. */
static char *
insert_sentence(const char *message, const char *sentence)
{
	const char *error = strstr(message, " Last error: ");
	int length = (int) (error ? error - message : strlen(message));

	return psprintf("%s %s%s", pnstrdup(message, length), sentence, message + length);
}

/*
 * Returns a call as a statement. The arguments are strings, integers, and arrays of these. The
 * statement names no type or operator, so search_path does not matter.
 */
static char *
build_fix_statement(const char *function, Jsonb *arguments, bool as_comment)
{
	JsonbIterator *iterator = JsonbIteratorInit(&arguments->root);
	const char *separator = "";
	JsonbIteratorToken token;
	StringInfoData buf;
	JsonbValue v;

	initStringInfo(&buf);
	appendStringInfo(&buf, "%sSELECT jobq.%s(", as_comment ? "-- " : "", function);
	while ((token = JsonbIteratorNext(&iterator, &v, false)) != WJB_DONE)
	{
		if (token == WJB_KEY)
		{
			appendStringInfo(&buf, "%s%.*s => ", separator, v.val.string.len, v.val.string.val);
			separator = "";
		}
		else if (token == WJB_BEGIN_ARRAY || token == WJB_END_ARRAY)
			appendStringInfoString(&buf, token == WJB_BEGIN_ARRAY ? "ARRAY[" : "]");
		else if (token == WJB_VALUE || token == WJB_ELEM)
		{
			appendStringInfoString(&buf, separator);
			separator = ", ";
			if (v.type == jbvString)
				append_literal(&buf, pnstrdup(v.val.string.val, v.val.string.len));
			else
				appendStringInfoString(&buf, numeric_normalize(v.val.numeric));
		}
	}
	appendStringInfoString(&buf, ");");
	return copy_and_free_buffer(&buf);
}

/*
 * Sets four of the natts columns of a row: message and fix from the given position on, and
 * fix_function and fix_arguments, which are the last ones. Returns the sentence that it has added
 * about the harm that the fix can do, or NULL.
 */
const char *
reason_fill_columns(const Reason *reason, int natts, Datum *values, bool *nulls, int message_column)
{
	const char *fix = reason->fix_command;
	const char *warning = reason->fix_warning;

	nulls[natts - 2] = nulls[natts - 1] = reason->fix_function == NULL;
	if (reason->fix_function)
	{
		values[natts - 2] = CStringGetTextDatum(reason->fix_function);
		values[natts - 1] = DirectFunctionCall1(jsonb_in, CStringGetDatum(reason->fix_arguments));
		if (warning == NULL)
			warning = get_redrive_warning(reason->fix_function, values[natts - 1]);
		fix = build_fix_statement(reason->fix_function, DatumGetJsonbP(values[natts - 1]),
								  warning != NULL || !is_safe_fix(reason->fix_function));
	}
	else if (fix && warning)
		fix = psprintf("-- %s", fix);
	values[message_column] = CStringGetTextDatum(
		sanitize_message(warning ? insert_sentence(reason->message, warning) : reason->message));
	nulls[message_column + 1] = fix == NULL;
	values[message_column + 1] = fix ? CStringGetTextDatum(fix) : (Datum) 0;
	return warning;
}

/*
 * Returns the list as the rows of a set-returning function: kind, message, fix, fix_function,
 * fix_arguments.
 */
void
reason_emit_rows(FunctionCallInfo fcinfo, const ReasonList *list)
{
	ReturnSetInfo *rsinfo = (ReturnSetInfo *) fcinfo->resultinfo;

	result_set_init(fcinfo);
	if (rsinfo->setDesc->natts != NUM_REASON_COLUMNS)
		elog(ERROR, "function must return %d columns", NUM_REASON_COLUMNS);
	for (int i = 0; i < list->count; i++)
	{
		Datum values[NUM_REASON_COLUMNS];
		bool nulls[NUM_REASON_COLUMNS] = {false};

		values[0] = CStringGetTextDatum(list->reasons[i].kind);
		(void) reason_fill_columns(&list->reasons[i], NUM_REASON_COLUMNS, values, nulls, 1);
		tuplestore_putvalues(rsinfo->setResult, rsinfo->setDesc, values, nulls);
	}
}
