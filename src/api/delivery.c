/*-------------------------------------------------------------------------
 *
 * delivery.c
 *		Builds a claim's result: one row per job, or a single JSON string for the client libraries.
 *
 * The text is an array with a time and then one array for each job, as the comment of
 * jobq._dequeue_any() says. A line feed comes before each job, and a tab after the comma between
 * two elements of a job. These characters occur nowhere else. So a library can cut the text into
 * its values without parsing it, and a payload that it cannot parse fails only its own job.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "funcapi.h"
#include "utils/builtins.h"
#include "utils/jsonb.h"
#include "utils/timestamp.h"
#include "utils/tuplestore.h"

#include "api/delivery.h"
#include "base/clock.h"
#include "base/compat.h"
#include "base/json_text.h"
#include "base/result.h"

#define UNIX_EPOCH ((UNIX_EPOCH_JDATE - POSTGRES_EPOCH_JDATE) * USECS_PER_DAY)

/* Lets the jobs become the rows that the SQL function returns. */
void
delivery_begin_rows(DeliveryWriter *out, FunctionCallInfo fcinfo)
{
	ReturnSetInfo *rsinfo = (ReturnSetInfo *) fcinfo->resultinfo;

	result_set_init(fcinfo);
	out->tupstore = rsinfo->setResult;
	out->tupdesc = rsinfo->setDesc;
	out->needs_sync_commit = false;
}

/* Lets the jobs become a text in the current memory context. */
void
delivery_begin_json(DeliveryWriter *out)
{
	out->tupstore = NULL;
	out->needs_sync_commit = false;
	initStringInfo(&out->json);
	appendStringInfoSpaces(&out->json, VARHDRSZ); /* room for the header of the text */
}

static inline void
append_string(StringInfo json, const char *string)
{
	appendBinaryStringInfo(json, string, (int) strlen(string));
}

static void
append_integer(StringInfo json, int64 value)
{
	enlargeStringInfo(json, MAXINT8LEN + 1);
	json->len += pg_lltoa(value, json->data + json->len);
}

/* Appends a column of a job as the next element of its array. */
static void
append_column(StringInfo json, int column, Datum value, TimestampTz now)
{
	text *string;
	Jsonb *document;

	switch (column)
	{
		case DELIVERY_JOB_ID:
		case DELIVERY_TOKEN:
			/* A number of JavaScript cannot hold each bigint. */
			appendStringInfoCharMacro(json, '"');
			append_integer(json, DatumGetInt64(value));
			appendStringInfoCharMacro(json, '"');
			break;
		case DELIVERY_ATTEMPT:
		case DELIVERY_MAX_ATTEMPTS:
		case DELIVERY_PRIORITY:
			append_integer(json, DatumGetInt32(value));
			break;
		case DELIVERY_LEASE_UNTIL:
		case DELIVERY_DEADLINE:
			/* The clock of the worker may differ, so it gets the milliseconds that are left. */
			append_integer(json, (DatumGetTimestampTz(value) - now + 500) / 1000);
			break;
		case DELIVERY_ENQUEUED_AT:
			append_integer(json, DatumGetTimestampTz(value) - UNIX_EPOCH);
			break;
		case DELIVERY_NAME:
		case DELIVERY_GROUP_KEY:
			string = DatumGetTextPP(value);
			json_append_string(json, VARDATA_ANY(string), VARSIZE_ANY_EXHDR(string));
			break;
		case DELIVERY_QUEUE:
			json_append_string(json, DatumGetCString(value), strlen(DatumGetCString(value)));
			break;
		default:
			document = DatumGetJsonbP(value);
			json_append(json, &document->root);
			if ((Pointer) document != DatumGetPointer(value))
				pfree(document);
	}
}

/*
 * Begins the text with the milliseconds that the statement has taken until its first job. An answer
 * can lie in the network or wait for a frozen worker, so its arrival says nothing. But with this, a
 * worker can count from when it has sent the claim, and is never later than the server.
 */
static void
append_elapsed_ms(StringInfo json)
{
	int64 usecs = GetCurrentTimestamp() - GetCurrentStatementStartTimestamp();

	append_string(json, "[");
	append_integer(json, Max(usecs, 0) / 1000);
}

static void
append_job(StringInfo json, const Datum *values, const bool *nulls)
{
	static const int columns[] = {DELIVERY_JOB_ID,      DELIVERY_TOKEN,      DELIVERY_NAME,
								  DELIVERY_PAYLOAD,     DELIVERY_ATTEMPT,    DELIVERY_MAX_ATTEMPTS,
								  DELIVERY_LEASE_UNTIL, DELIVERY_DEADLINE,   DELIVERY_QUEUE,
								  DELIVERY_GROUP_KEY,   DELIVERY_HEADERS,    DELIVERY_STEPS,
								  DELIVERY_PRIORITY,    DELIVERY_ENQUEUED_AT};
	TimestampTz now;

	if (json->len == VARHDRSZ)
		append_elapsed_ms(json);
	now = clock_now();
	append_string(json, ",\n[");
	for (int i = 0; i < lengthof(columns); i++)
	{
		if (i > 0)
			append_string(json, ",\t");
		if (nulls[columns[i]])
			append_string(json, "null");
		else
			append_column(json, columns[i], values[columns[i]], now);
	}
	append_string(json, "]");
}

/*
 * Adds a job of this queue. The arrays have NUM_DELIVERY_COLUMNS elements, of which this function sets
 * the last. Raises 54000 if the text would exceed 1 GB.
 */
void
delivery_add_job(DeliveryWriter *out, const char *queue, Datum *values, bool *nulls)
{
	nulls[DELIVERY_QUEUE] = false;
	if (out->tupstore == NULL)
	{
		values[DELIVERY_QUEUE] = CStringGetDatum(queue);
		append_job(&out->json, values, nulls);
		return;
	}
	values[DELIVERY_QUEUE] = CStringGetTextDatum(queue);
	tuplestore_putvalues(out->tupstore, out->tupdesc, values, nulls);
}

/* Returns the text, or NULL if it has no job. */
text *
delivery_finish_json(DeliveryWriter *out)
{
	if (out->json.len == VARHDRSZ)
		return NULL;
	append_string(&out->json, "]");
	SET_VARSIZE(out->json.data, out->json.len);
	return (text *) out->json.data;
}
