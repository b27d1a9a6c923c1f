/*-------------------------------------------------------------------------
 *
 * reason.c
 *		Build diagnostic messages that explain why jobs are waiting, along with suggested fixes.
 *
 * The SQL functions return one row per message. The "fix" column is a statement that a person can
 * run, while fix_function and fix_arguments describe the same call in machine-readable form, so
 * that a UI can offer it as a button.
 *
 * Administrators read these messages and run the fixes, but the names and errors embedded in them
 * come from untrusted producers. Callers pass such strings unescaped, and reason_fill_columns()
 * does all the escaping in one place.
 *
 * All strings are allocated in the caller's memory context.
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

#include "base/clock.h"
#include "base/compat.h"
#include "base/limits.h"
#include "base/result.h"
#include "base/utf8.h"
#include "cache/queue_cache.h"
#include "cache/spi.h"
#include "monitoring/reason.h"

/* Errors quoted in a message are truncated to this many characters. */
#define MAX_QUOTED_ERROR_CHARS 200

#define NUM_REASON_COLUMNS 5

/*
 * Fixes that are safe to run unattended, because they only unblock jobs that were meant to run
 * anyway. All other fixes need a human decision, so we emit them commented out, which makes \gexec
 * skip them. Even a fix in this list is commented out if it carries a warning.
 */
static const char *const safe_fix_functions[] = {
	"end_leases",      "redrive",      "resume_group",   "resume_queue",
	"resume_schedule", "run_schedule", "start_handlers", "unblock_group"};

/* Characters that could be used to spoof a line or column break, or to hide or reorder text. */
static const struct
{
	pg_wchar first;
	pg_wchar last;
} deceptive_char_ranges[] = {
	{0x0000, 0x001f}, /* control characters */
	{'|', '|'},       /* psql's column separator */
	{0x007f, 0x00a0}, /* control characters and no-break space */
	{0x061c, 0x061c}, /* Arabic letter mark */
	{0x2000, 0x200b}, /* Unicode spaces */
	{0x200e, 0x200f}, /* left-to-right and right-to-left marks */
	{0x2028, 0x202f}, /* line separators and bidirectional overrides */
	{0x205f, 0x206f}, /* invisible characters and bidirectional isolates */
	{0x2500, 0x257f}, /* box drawing, as in psql's unicode line style */
	{0x3000, 0x3000}, /* ideographic space */
};

static char *format_text(const char *format, va_list args) pg_attribute_printf(1, 0);

/* Return an exact-size copy of a buffer's contents, and free the mostly unused buffer. */
static char *
copy_and_free_buffer(StringInfo buf)
{
	char *result = pnstrdup(buf->data, buf->len);

	pfree(buf->data);
	return result;
}

/* Like psprintf(), but takes a va_list. */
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

/* Append a printf-style message to the list. A new list must be zero-initialized. */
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

/* Append a shallow copy of a Reason to the list. */
void
reason_add_copy(ReasonList *list, const Reason *reason)
{
	reason_add(list, reason->kind, "%s", reason->message);
	list->reasons[list->count - 1] = *reason;
}

/* Suggest a jobq function call as the fix for the most recently added message. */
void
reason_set_fix(ReasonList *list, const char *fix_function, const char *arguments)
{
	Reason *reason = &list->reasons[list->count - 1];

	reason->fix_function = fix_function;
	reason->fix_arguments = arguments;
}

/*
 * Like reason_set_fix(), but takes an arbitrary SQL statement. The statement is emitted verbatim,
 * so it must be safe to run and must not contain user-supplied names.
 */
void
reason_set_fix_command(ReasonList *list, const char *command)
{
	list->reasons[list->count - 1].fix_command = command;
}

/* Format the arguments for reason_set_fix(). The format string must produce a JSON object. */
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

/* Quote a string as a JSON literal. */
const char *
reason_quote_json(const char *value)
{
	StringInfoData buf;

	initStringInfo(&buf);
	escape_json(&buf, value);
	return copy_and_free_buffer(&buf);
}

/*
 * Truncate an error's first line for inclusion in a message. If a dead job has no error text, the
 * caller passes its reason code instead. The code "max_attempts" could be mistaken for the name of
 * an error, so we show a placeholder for it.
 */
const char *
reason_format_error(const char *line)
{
	if (strcmp(line, "max_attempts") == 0)
		return "(no error text)";
	return pnstrdup(line, utf8_clip_chars(line, MAX_QUOTED_ERROR_CHARS));
}

/* Append a job's error to a message, saving the original message as the description. */
void
reason_append_error(Reason *reason, const char *line)
{
	reason->description = reason->message;
	reason->message = psprintf("%s Last error: %s", reason->message, reason_format_error(line));
}

/* Format a timestamp using the session's settings, truncated to whole seconds. */
const char *
reason_format_time(TimestampTz t)
{
	if (!TIMESTAMP_NOT_FINITE(t))
		t -= t % USECS_PER_SEC;
	return DatumGetCString(DirectFunctionCall1(timestamptz_out, TimestampTzGetDatum(t)));
}

/*
 * Append a string, using E'' escape syntax for the characters selected by needs_escape. Unicode
 * escapes are guaranteed to round-trip only in UTF-8, so other encodings get byte escapes.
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

/*
 * Make a message safe to display on one line. Besides escaping deceptive characters, collapse runs
 * of spaces, which could be used to wrap text onto a new line.
 */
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
 * Return true if a character must be escaped in a string literal within a suggested SQL statement.
 * We allow only printable ASCII, which no terminal or client encoding will alter. We also escape
 * anything that could end the literal or the statement, or that a shell would expand in psql -c
 * "...".
 */
static bool
is_unsafe_in_literal(pg_wchar c)
{
	return c < ' ' || c > '~' || strchr("'\\;|\"$`!", (int) c) != NULL;
}

/* Append a string literal that is correct regardless of standard_conforming_strings. */
static void
append_literal(StringInfo out, const char *string)
{
	StringInfoData escaped;

	initStringInfo(&escaped);
	append_escaped(&escaped, string, is_unsafe_in_literal);
	appendStringInfo(out, "%s'%s'", strchr(escaped.data, '\\') ? "E" : "", escaped.data);
	pfree(escaped.data);
}

/* Quote a string as an SQL literal, for safe use in a statement that we suggest to the user. */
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
 * Return a warning if the fix retries dead jobs and could thereby duplicate or reorder work, or do
 * work that is no longer wanted. Otherwise return NULL.
 *
 * A job in a FIFO group gets its original position back only if it is still blocking the group. We
 * check at most 1,000 dead jobs, so a larger redrive always gets a warning.
 */
static const char *
get_redrive_warning(const char *function, Datum arguments)
{
	static SpiStatement query = {
		.sql = "WITH blocked AS NOT MATERIALIZED (SELECT g.group_key, b.dead_job"
			   " FROM jobq_internal.job_group g JOIN jobq_internal.blocked_group b"
			   " ON b.group_id = g.id WHERE g.queue_id = $2)"
			   " SELECT count(*) FILTER (WHERE d.group_key IS NOT NULL AND d.id IS DISTINCT FROM"
			   " (SELECT max(b.dead_job) FROM blocked b WHERE b.group_key = d.group_key)),"
			   " count(*) FILTER (WHERE d.reason = 'rejected'), count(*) FILTER (WHERE d.died < $3)"
			   " FROM (SELECT d.* FROM (SELECT jsonb_array_elements_text($1 -> 'job_ids')::bigint"
			   " UNION ALL SELECT dead_job FROM blocked"
			   " WHERE group_key = $1 ->> 'group_key') i (id)"
			   " CROSS JOIN LATERAL (SELECT d.id, d.group_key, d.reason, d.died"
			   " FROM jobq_internal.dead_letter d WHERE d.id = i.id OFFSET 0) d"
			   " UNION ALL (SELECT d.id, d.group_key, d.reason, d.died"
			   " FROM jobq_internal.dead_letter d"
			   " WHERE $1 ? 'error_kind' AND d.queue_id = $2 AND d.died >= $3"
			   " AND jobq._error_kind(coalesce(d.last_error, d.reason)) COLLATE \"C\""
			   " = $1 ->> 'error_kind' ORDER BY d.died, d.id LIMIT 1000)) d",
		.expected = SPI_OK_SELECT,
		.nargs = 3,
		.argtypes = {JSONBOID, INT4OID, TIMESTAMPTZOID}};
	bool is_redrive = strcmp(function, "redrive") == 0;
	const QueueInfo *queue;
	const char *warning = NULL;
	JsonbValue max_jobs;
	SpiScope scope;

	if (!is_redrive && strcmp(function, "unblock_group") != 0)
		return NULL;
	queue = queue_find(DatumGetTextPP(
		DirectFunctionCall2(jsonb_object_field_text, arguments, CStringGetTextDatum("queue"))));
	if (queue == NULL)
		return NULL;
	if (queue->dead_letter_queue != 0)
		return DUPLICATE_WORK_WARNING;
	spi_begin(&scope);
	(void) spi_run(&query,
				   (Datum[]) {arguments, Int32GetDatum(queue->id),
							  TimestampTzGetDatum(clock_now() - JOBQ_BULK_RETRY_USECS)},
				   NULL);
	if (spi_int64(0, 1) > 0 && !queue_is_parallel(queue))
		warning = "Retrying may run jobs in a FIFO group out of order.";
	else if (spi_int64(0, 2) > 0)
		warning =
			"A worker gave up without retrying, so fix the cause first. A retry repeats any work"
			" that was not saved as a step.";
	else if (spi_int64(0, 3) > 0)
		warning =
			"Retrying runs a job that died over " CppAsString2(JOBQ_BULK_RETRY_DAYS) " days ago.";
	spi_end(&scope);
	if (warning || queue_is_parallel(queue))
		return warning;
	if (getKeyJsonValueFromContainer(&DatumGetJsonbP(arguments)->root, "max_jobs",
									 strlen("max_jobs"), &max_jobs) &&
		DatumGetInt32(DirectFunctionCall1(numeric_int4, NumericGetDatum(max_jobs.val.numeric))) >
			1000)
		return "There are too many jobs to check whether retrying would run a FIFO group out"
			   " of order.";
	return NULL;
}

/* Return the message with a sentence appended, but ahead of any trailing "Last error: ...". */
static char *
insert_sentence(const char *message, const char *sentence)
{
	const char *error = strstr(message, " Last error: ");
	int length = (int) (error ? error - message : strlen(message));

	return psprintf("%s %s%s", pnstrdup(message, length), sentence, message + length);
}

/*
 * Build the SELECT statement that calls a fix function. Arguments can be strings, integers, or
 * arrays of either. The statement uses no type names or operators, so it doesn't depend on
 * search_path.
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
 * Fill in a Reason's columns in a result row of natts columns. The message goes in message_column,
 * followed by the fix, while fix_function and fix_arguments go in the last two columns.
 *
 * If the fix has a warning, it is added to the message and also returned. Otherwise returns NULL.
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
 * Emit the list as the result of a set-returning function, with the columns kind, message, fix,
 * fix_function and fix_arguments.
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
