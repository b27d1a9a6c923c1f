/* page.h: results that are read page by page */
#ifndef JOBQ_PAGE_H
#define JOBQ_PAGE_H

#include "jobq.h"

#include "base/compat.h"

#include "funcapi.h"
#include "utils/snapshot.h"

#include "cache/queue_cache.h"

#define PAGE_MAX 1000 /* rows in a result */

/*
 * The place of a row in its list. What the numbers mean depends on the list. The column `next` has
 * it as text, which only page.c reads.
 */
typedef struct Place
{
	int64 part;
	int64 a;
	int64 b;
	char *key; /* of a group; NULL or empty: none */
} Place;

/* A page of the list that one call returns. */
typedef struct ListPage
{
	ReturnSetInfo *rsinfo;
	Snapshot snapshot;
	QueueInfo *queue;
	int max;
	int found;
	int looked;    /* number of index entries */
	bool more;     /* the page ends here, but the list may not */
	bool resuming; /* the page begins after `from` */
	Place from;
	Place at; /* the place of the last entry */
} ListPage;

extern void page_begin(ListPage *page, FunctionCallInfo fcinfo, const char *function_name,
					   int after, const char *max_name);
extern bool page_continue(ListPage *page);
extern Datum page_next(const ListPage *page);
extern void page_end(const ListPage *page, int column, TimestampTz time);

#endif
