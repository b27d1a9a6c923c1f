/*-------------------------------------------------------------------------
 *
 * store_recent.c
 *		Reads the jobs that have finished since some time, or a sample of them.
 *
 * The history has no index on the time, because each completion would pay for it. But a table of
 * the rings only grows at its end, so its pages are nearly in the order of time, and a binary
 * search finds the first page of interest. If too many pages follow, the sample takes pages at even
 * distances. So it covers the whole time, and its cost does not depend on the number of jobs.
 *
 * A sample could miss a quiet queue altogether. So when one queue is requested, tables in which it
 * has few jobs are read through the index by queue instead.
 *
 * Vacuum lets new rows fill the gaps in old pages. The search can miss these few rows, so it is
 * only used if there are too many pages to read them all. history_far has no order at all.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "executor/executor.h"
#include "miscadmin.h"
#include "storage/bufmgr.h"
#include "utils/rel.h"
#include "utils/timestamp.h"

#include "store/store_queue.h"
#include "store/store_recent.h"

/* The most jobs of one queue that are read from a table through its index. */
#define FEW_JOBS 2000

/* A table of the history, and the pages of it that can have recent rows. */
typedef struct Part
{
	StoreTable *table;
	BlockNumber first;
	BlockNumber end;
} Part;

/* Reads the next visible row of a page into the table's read slot. *last begins at 0. */
static bool
next_row(Part *part, Snapshot snapshot, BlockNumber block, OffsetNumber *last, OffsetNumber rows)
{
	ItemPointerData tid;

	while (*last < rows)
	{
		ItemPointerSet(&tid, block, ++*last);
		if (store_fetch_at(part->table, snapshot, &tid, part->table->read_slot))
			return true;
	}
	return false;
}

/* Returns the highest number that a row of a page has. */
static OffsetNumber
count_rows(Part *part, BlockNumber block)
{
	Buffer buffer = ReadBuffer(part->table->rel, block);
	OffsetNumber rows;

	LockBuffer(buffer, BUFFER_LOCK_SHARE);
	rows = PageGetMaxOffsetNumber(BufferGetPage(buffer));
	UnlockReleaseBuffer(buffer);
	return rows;
}

static TimestampTz
finished(const Part *part)
{
	return DatumGetTimestampTz(slot_value(part->table->read_slot, Anum_history_finished));
}

/* Moves part->first to the last page that begins before since. An empty page counts as new. */
static void
skip_old_pages(Part *part, Snapshot snapshot, TimestampTz since)
{
	BlockNumber high = part->end;

	while (high - part->first > 1)
	{
		BlockNumber middle = part->first + (high - part->first) / 2;
		OffsetNumber last = 0;

		if (next_row(part, snapshot, middle, &last, count_rows(part, middle)) &&
			finished(part) < since)
			part->first = middle;
		else
			high = middle;
	}
}

/*
 * Returns how many pages each table may contribute, so that all together have at most max_pages. So
 * a small table is read completely, even beside a large one.
 */
static BlockNumber
pages_of_each(const Part *parts, int max_pages)
{
	BlockNumber each = max_pages;

	for (; each > 1; each--)
	{
		int64 pages = 0;

		for (int i = 0; i <= HISTORY_RING; i++)
			pages += Min(parts[i].end - parts[i].first, each);
		if (pages <= max_pages)
			break;
	}
	return each;
}

/* Returns true if a table has at most FEW_JOBS jobs of a queue. Reads only the index. */
static bool
has_few_jobs(const Part *part, Snapshot snapshot, int32 queue_id)
{
	QueueScan scan;
	int n = 0;

	store_queue_scan(&scan, part->table, snapshot, queue_id);
	while (n <= FEW_JOBS && index_getnext_tid(scan.index.desc, ForwardScanDirection))
		n++;
	store_queue_end(&scan);
	return n <= FEW_JOBS;
}

/*
 * Calls visit() for the jobs that have finished at or after since. Reads about max_pages pages. If
 * there are more, visit() gets a sample, and a weight above 1. Unless queue_id is 0, the jobs of
 * other queues may be left out. Returns false if it was a sample.
 */
bool
store_recent_visit(Snapshot snapshot, int32 queue_id, TimestampTz since, int max_pages,
				   RecentVisitor visit, void *arg)
{
	Part parts[HISTORY_RING + 1];
	int64 size = 0;
	BlockNumber each;
	bool complete = true;

	for (int i = 0; i <= HISTORY_RING; i++)
	{
		StoreTable *table = store_open_read(TABLE_HISTORY + i);

		store_make_read_slot(table);
		parts[i] = (Part){table, 0, RelationGetNumberOfBlocks(table->rel)};
		if (queue_id != 0 && parts[i].end > 0 && has_few_jobs(&parts[i], snapshot, queue_id))
		{
			QueueScan scan;

			store_queue_scan(&scan, table, snapshot, queue_id);
			while (store_queue_next(&scan))
				if (finished(&parts[i]) >= since)
					visit(scan.slot, 1, arg);
			store_queue_end(&scan);
			parts[i].end = 0;
		}
		size += parts[i].end;
	}
	for (int i = 0; i < HISTORY_RING && size > max_pages; i++)
		skip_old_pages(&parts[i], snapshot, since);
	each = pages_of_each(parts, max_pages);
	for (Part *part = parts; part <= &parts[HISTORY_RING]; part++)
	{
		BlockNumber pages = Min(part->end - part->first, each);
		double distance = (double) (part->end - part->first) / Max(pages, 1);

		complete &= pages == part->end - part->first;
		for (BlockNumber i = 0; i < pages; i++)
		{
			BlockNumber block = part->first + (BlockNumber) ((i + 0.5) * distance);
			OffsetNumber rows = count_rows(part, block);
			OffsetNumber last = 0;

			CHECK_FOR_INTERRUPTS();
			while (next_row(part, snapshot, block, &last, rows))
				if (finished(part) >= since)
					visit(part->table->read_slot, distance, arg);
		}
		store_close(part->table);
	}
	return complete;
}
