/*-------------------------------------------------------------------------
 *
 * list_errors.c
 *		jobq._list_errors(): the dead letters of a queue by kind of error, page by page.
 *
 * An index has the dead letters of a queue in the order of their kinds. A call jumps from one kind
 * to the next, and counts no more than ERROR_JOBS dead letters of each.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/stratnum.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/timestamp.h"
#include "utils/tuplestore.h"

#include "monitoring/page.h"
#include "store/store.h"

#define ERROR_JOBS 1000  /* the most dead letters that are counted */
#define ERROR_LOOK 20000 /* index entries of one kind, of which most can be dead */

/* The columns of _list_errors(). */
enum
{
	ERROR_KIND,
	ERROR_COUNT,
	ERROR_FIRST_DIED,
	ERROR_LAST_DIED,
	ERROR_LAST_JOB_ID,
	ERROR_LAST_ERROR,
	ERROR_OUTDATED,
	ERROR_NEXT,
	NUM_ERROR_COLUMNS
};

/* Starts a walk over the dead letters of a kind, or with `behind` over those of later kinds. */
static void
walk_begin(StoreWalk *walk, StoreTable *dead, const ListPage *page, const char *kind, bool behind)
{
	ScanKeyData keys[2];
	int n = 1;

	ScanKeyInit(&keys[0], 1, BTEqualStrategyNumber, F_INT4EQ, Int32GetDatum(page->queue->id));
	if (kind)
		ScanKeyInit(&keys[n++], 2, behind ? BTGreaterStrategyNumber : BTEqualStrategyNumber,
					behind ? F_TEXT_GT : F_TEXTEQ, CStringGetTextDatum(kind));
	store_walk_begin(walk, dead, INDEX_DEAD_LETTER_ERROR, page->snapshot, keys, n);
}

/* Sets the columns about the dead letter of a kind that died last. */
static void
set_last(const ListPage *page, StoreTable *dead, const char *kind, Datum *values, bool *nulls)
{
	StoreWalk walk;
	bool visible = false;

	walk_begin(&walk, dead, page, kind, false);
	while (!visible && store_walk_back(&walk, &visible))
		CHECK_FOR_INTERRUPTS();
	if (visible)
	{
		text *error = slot_text(walk.slot, Anum_dead_letter_last_error);

		values[ERROR_LAST_DIED] = slot_value(walk.slot, Anum_dead_letter_died);
		values[ERROR_LAST_JOB_ID] = slot_value(walk.slot, Anum_dead_letter_id);
		nulls[ERROR_LAST_ERROR] = error == NULL;
		if (error)
			values[ERROR_LAST_ERROR] = CStringGetTextDatum(text_to_cstring(error));
	}
	store_walk_end(&walk);
}

/*
 * Counts the dead letters of the first kind behind page->at, and adds a row about them. Returns
 * false if there is no such kind.
 */
static bool
add_kind(ListPage *page, StoreTable *dead)
{
	Datum values[NUM_ERROR_COLUMNS];
	bool nulls[NUM_ERROR_COLUMNS] = {false};
	char *kind = NULL;
	size_t length = 0;
	int64 jobs = 0;
	int64 outdated = 0;
	StoreWalk walk;
	bool visible;

	walk_begin(&walk, dead, page, page->at.key, true);
	while (jobs < ERROR_JOBS && walk.walked < ERROR_LOOK && store_walk_next(&walk, &visible))
	{
		const text *found = DatumGetTextPP(store_walk_key(&walk, 2));

		CHECK_FOR_INTERRUPTS();
		if (jobs == 0)
		{
			kind = text_to_cstring(found);
			length = VARSIZE_ANY_EXHDR(found);
		}
		else if (VARSIZE_ANY_EXHDR(found) != length ||
				 memcmp(VARDATA_ANY(found), kind, length) != 0)
			break;
		if (visible && jobs++ == 0)
			values[ERROR_FIRST_DIED] = store_walk_key(&walk, 3);
		outdated += visible && slot_flag(walk.slot, Anum_dead_letter_outdated);
	}
	page->looked += walk.walked;
	store_walk_end(&walk);
	if (kind)
		page->at.key = kind;
	if (jobs == 0)
		return kind != NULL;

	page->found++;
	values[ERROR_KIND] = CStringGetTextDatum(kind);
	values[ERROR_COUNT] = Int64GetDatum(jobs);
	values[ERROR_OUTDATED] = Int64GetDatum(outdated);
	set_last(page, dead, kind, values, nulls);
	nulls[ERROR_NEXT] = page->found < page->max;
	values[ERROR_NEXT] = nulls[ERROR_NEXT] ? (Datum) 0 : page_next(page);
	tuplestore_putvalues(page->rsinfo->setResult, page->rsinfo->setDesc, values, nulls);
	return true;
}

/*
 * _list_errors(queue, start_after, max_errors): returns the kinds of errors of the dead letters of
 * a queue, in alphabetical order. The column next works as for list_jobs().
 *
 * Errors: 42501, 42704 queue; 22004; 22023 bad argument.
 */
PG_FUNCTION_INFO_V1(jobq_list_errors);
Datum
jobq_list_errors(PG_FUNCTION_ARGS)
{
	ListPage page;
	StoreTable *dead;

	page_begin(&page, fcinfo, "_list_errors", 1, "max_errors");
	if (page.rsinfo->setDesc->natts != NUM_ERROR_COLUMNS)
		elog(ERROR, "_list_errors() must return %d columns", NUM_ERROR_COLUMNS);
	dead = store_open_read(TABLE_DEAD_LETTER);
	if (page.resuming)
		page.at.key = page.from.key;
	while (add_kind(&page, dead) && page_continue(&page))
		;
	store_close(dead);
	page_end(&page, 0, 0);
	return (Datum) 0;
}

/*
 * _error_kind(error): returns what the errors of many jobs have in common: the first line, without
 * words that probably differ from job to job.
 */
PG_FUNCTION_INFO_V1(jobq_error_kind);
Datum
jobq_error_kind(PG_FUNCTION_ARGS)
{
	if (PG_ARGISNULL(0))
		PG_RETURN_NULL();
	PG_RETURN_TEXT_P(store_error_kind(PG_GETARG_TEXT_PP(0)));
}
