/*-------------------------------------------------------------------------
 *
 * reason.c
 *		Sentences that explain why jobs wait, each with the function that changes it.
 *
 * The SQL functions return the sentences as rows, from which a program can make buttons. The
 * columns fix_function and fix_arguments are a call that the user can make.
 *
 * All strings live in the memory context of the caller.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "funcapi.h"
#include "lib/stringinfo.h"
#include "utils/builtins.h"
#include "utils/fmgrprotos.h"
#include "utils/json.h"
#include "utils/timestamp.h"
#include "utils/tuplestore.h"

#include "base/compat.h"
#include "monitoring/reason.h"

#define REASON_COLUMNS 4

static char *format_text(const char *format, va_list args) pg_attribute_printf(1, 0);

/* Returns the text of a buffer, and frees the buffer. Most texts fill only a small part of it. */
static char *
finish(StringInfo buf)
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
			return finish(&buf);
		enlargeStringInfo(&buf, needed);
	}
}

/* Adds a sentence to the list, which begins as ReasonList list = {0}. */
void
reason_add(ReasonList *list, const char *kind, const char *format, ...)
{
	Reason *reason;
	va_list args;

	if (list->n == list->capacity)
	{
		list->capacity = Max(2 * list->capacity, 16);
		list->reasons = list->reasons ? repalloc(list->reasons, list->capacity * sizeof(Reason))
									  : palloc(list->capacity * sizeof(Reason));
	}
	reason = &list->reasons[list->n++];
	memset(reason, 0, sizeof(*reason));
	reason->kind = kind;
	va_start(args, format);
	reason->message = format_text(format, args);
	va_end(args);
}

/* Names the function that changes what the last sentence reports. */
void
reason_fix(ReasonList *list, const char *fix_function, const char *arguments)
{
	Reason *reason = &list->reasons[list->n - 1];

	reason->fix_function = fix_function;
	reason->arguments = arguments;
}

/* Returns the arguments of a call that fixes a problem. The format is a JSON object. */
const char *
reason_arguments(const char *format, ...)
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
reason_quote(const char *value)
{
	StringInfoData buf;

	initStringInfo(&buf);
	escape_json(&buf, value);
	return finish(&buf);
}

/* Returns a time as the settings of the session show it. */
const char *
reason_time(TimestampTz t)
{
	return DatumGetCString(DirectFunctionCall1(timestamptz_out, TimestampTzGetDatum(t)));
}

/* Sets the columns fix_function and fix_arguments of a row. */
void
reason_put_fix(const Reason *reason, Datum *values, bool *nulls)
{
	nulls[0] = nulls[1] = reason->fix_function == NULL;
	if (reason->fix_function == NULL)
		return;
	values[0] = CStringGetTextDatum(reason->fix_function);
	values[1] = DirectFunctionCall1(jsonb_in, CStringGetDatum(reason->arguments));
}

/*
 * Returns the list as the rows of a set-returning function: kind, message, fix_function,
 * fix_arguments.
 */
void
reason_return(FunctionCallInfo fcinfo, const ReasonList *list)
{
	ReturnSetInfo *rsinfo = (ReturnSetInfo *) fcinfo->resultinfo;

	InitMaterializedSRF(fcinfo, 0);
	if (rsinfo->setDesc->natts != REASON_COLUMNS)
		elog(ERROR, "the function must return %d columns", REASON_COLUMNS);
	for (int i = 0; i < list->n; i++)
	{
		Datum values[REASON_COLUMNS];
		bool nulls[REASON_COLUMNS] = {false};

		values[0] = CStringGetTextDatum(list->reasons[i].kind);
		values[1] = CStringGetTextDatum(list->reasons[i].message);
		reason_put_fix(&list->reasons[i], &values[2], &nulls[2]);
		tuplestore_putvalues(rsinfo->setResult, rsinfo->setDesc, values, nulls);
	}
}
