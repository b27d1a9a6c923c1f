/*-------------------------------------------------------------------------
 *
 * page.c
 *		Results that are read page by page.
 *
 * A call walks along an index, and looks at no more than PAGE_LOOK entries, however long the list
 * is, and whether the rows of the entries are dead or not. The last row says where the next call
 * resumes. So a call costs the same on the last page as on the first one, and no filter makes it
 * read a whole table.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/snapmgr.h"
#include "utils/timestamp.h"
#include "utils/tuplestore.h"

#include "base/args.h"
#include "cache/installation.h"
#include "cache/privileges.h"
#include "monitoring/page.h"

#define PAGE_LOOK 20000

/* Reads the place that a result has returned. Raises 22023 if it is no such text. */
static void
read_place(char *given, Place *place)
{
	char *end = given;
	int64 numbers[3];

	for (int i = 0; i < lengthof(numbers); i++)
	{
		const char *start = end;

		numbers[i] = strtoll(start, &end, 10);
		if (end == start || *end++ != ',')
			ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
							errmsg("invalid value for start_after: \"%s\"", given),
							errhint("Use the column next of the last row, or null.")));
	}
	place->part = numbers[0];
	place->a = numbers[1];
	place->b = numbers[2];
	place->key = end;
}

/*
 * Begins a page. Its function has the queue as its first argument, start_after as the argument with
 * the given number, and the size of the page as its last one. Raises an error if the current user
 * may not read the queue.
 */
void
page_begin(ListPage *page, FunctionCallInfo fcinfo, const char *function_name, int after,
		   const char *max_name)
{
	memset(page, 0, sizeof(*page));
	(void) call_check(function_name, CALL_READS);
	page->rsinfo = (ReturnSetInfo *) fcinfo->resultinfo;
	page->snapshot = GetActiveSnapshot();
	InitMaterializedSRF(fcinfo, 0);
	page->queue = privileges_queue_arg(fcinfo, 0, PRIVILEGES_READ);
	page->max = arg_int32_range(fcinfo, PG_NARGS() - 1, max_name, 50, 1, PAGE_MAX);
	page->resuming = !PG_ARGISNULL(after);
	if (page->resuming)
		read_place(text_to_cstring(PG_GETARG_TEXT_PP(after)), &page->from);
}

/* Counts an entry that the call has looked at. Returns false if the page ends after it. */
bool
page_continue(ListPage *page)
{
	CHECK_FOR_INTERRUPTS();
	page->more = page->found == page->max || ++page->looked >= PAGE_LOOK;
	return !page->more;
}

/* Returns the place of the last entry for the column `next`. */
Datum
page_next(const ListPage *page)
{
	return CStringGetTextDatum(psprintf(INT64_FORMAT "," INT64_FORMAT "," INT64_FORMAT ",%s",
										page->at.part, page->at.a, page->at.b,
										page->at.key ? page->at.key : ""));
}

/*
 * Ends a page. If the call has reached its limit before the page was full, adds a row that has only
 * the column `next`, which is the last one, and the given time in one of the columns. time 0: none.
 */
void
page_end(const ListPage *page, int column, TimestampTz time)
{
	int next = page->rsinfo->setDesc->natts - 1;
	Datum *values;
	bool *nulls;

	if (!page->more || page->found == page->max)
		return;
	values = palloc0((next + 1) * sizeof(Datum));
	nulls = palloc((next + 1) * sizeof(bool));
	memset(nulls, true, (next + 1) * sizeof(bool));
	values[next] = page_next(page);
	nulls[next] = false;
	if (time != 0)
	{
		values[column] = TimestampTzGetDatum(time);
		nulls[column] = false;
	}
	tuplestore_putvalues(page->rsinfo->setResult, page->rsinfo->setDesc, values, nulls);
}
