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
#define MAX_INDEX_SCAN_JOBS 2000

/* A table of the history, and the pages of it that can have recent rows. */
typedef struct HistoryPartition
{
	StoreTable *table;
	BlockNumber start_block;
	BlockNumber end_block;
} HistoryPartition;

/* Reads the next visible row of a page into the table's read slot. *last begins at 0. */
static bool
next_visible_tuple(HistoryPartition *part, Snapshot snapshot, BlockNumber block,
				   OffsetNumber *offnum, OffsetNumber maxoff)
{
	ItemPointerData tid;

	while (*offnum < maxoff)
	{
		ItemPointerSet(&tid, block, ++*offnum);
		if (store_fetch_by_tid(part->table, snapshot, &tid, part->table->read_slot))
			return true;
	}
	return false;
}

/* Returns the highest number that a row of a page has. */
static OffsetNumber
get_max_offset(HistoryPartition *part, BlockNumber block)
{
	Buffer buffer = ReadBuffer(part->table->rel, block);
	OffsetNumber maxoff;

	LockBuffer(buffer, BUFFER_LOCK_SHARE);
	maxoff = PageGetMaxOffsetNumber(BufferGetPage(buffer));
	UnlockReleaseBuffer(buffer);
	return maxoff;
}

static TimestampTz
get_finish_time(const HistoryPartition *part)
{
	return DatumGetTimestampTz(slot_value(part->table->read_slot, Anum_history_finished));
}

/* Moves part->first to the last page that begins before since. An empty page counts as new. */
static void
skip_old_pages(HistoryPartition *part, Snapshot snapshot, TimestampTz since)
{
	BlockNumber high = part->end_block;

	while (high - part->start_block > 1)
	{
		BlockNumber middle = part->start_block + (high - part->start_block) / 2;
		OffsetNumber offnum = 0;

		if (next_visible_tuple(part, snapshot, middle, &offnum, get_max_offset(part, middle)) &&
			get_finish_time(part) < since)
			part->start_block = middle;
		else
			high = middle;
	}
}

/*
 * Returns how many pages each table may contribute, so that all together have at most max_pages. So
 * a small table is read completely, even beside a large one.
 */
static BlockNumber
page_quota_per_table(const HistoryPartition *parts, int max_pages)
{
	BlockNumber quota = max_pages;

	for (; quota > 1; quota--)
	{
		int64 pages = 0;

		for (int i = 0; i <= NUM_HISTORY_RING_TABLES; i++)
			pages += Min(parts[i].end_block - parts[i].start_block, quota);
		if (pages <= max_pages)
			break;
	}
	return quota;
}

/* Returns true if a table has at most MAX_INDEX_SCAN_JOBS jobs of a queue. Reads only the index. */
static bool
has_few_jobs(const HistoryPartition *part, Snapshot snapshot, int32 queue_id)
{
	QueueScan scan;
	int n = 0;

	store_queue_scan_begin(&scan, part->table, snapshot, queue_id);
	while (n <= MAX_INDEX_SCAN_JOBS &&
		   index_getnext_tid(scan.index_scan.desc, ForwardScanDirection))
		n++;
	store_queue_scan_end(&scan);
	return n <= MAX_INDEX_SCAN_JOBS;
}

/*
 * Calls visit() for the jobs that have finished at or after since. Reads about max_pages pages. If
 * there are more, visit() gets a sample, and a weight above 1. Unless queue_id is 0, the jobs of
 * other queues may be left out. Returns false if it was a sample.
 */
bool
store_recent_foreach(Snapshot snapshot, int32 queue_id, TimestampTz since, int max_pages,
					 RecentJobCallback visit, void *arg)
{
	HistoryPartition parts[NUM_HISTORY_RING_TABLES + 1];
	int64 size = 0;
	BlockNumber quota;
	bool complete = true;

	for (int i = 0; i <= NUM_HISTORY_RING_TABLES; i++)
	{
		StoreTable *table = store_open_read(TABLE_HISTORY + i);

		store_ensure_read_slot(table);
		parts[i] = (HistoryPartition){table, 0, RelationGetNumberOfBlocks(table->rel)};
		if (queue_id != 0 && parts[i].end_block > 0 && has_few_jobs(&parts[i], snapshot, queue_id))
		{
			QueueScan scan;

			store_queue_scan_begin(&scan, table, snapshot, queue_id);
			while (store_queue_scan_next(&scan))
				if (get_finish_time(&parts[i]) >= since)
					visit(scan.slot, 1, arg);
			store_queue_scan_end(&scan);
			parts[i].end_block = 0;
		}
		size += parts[i].end_block;
	}
	for (int i = 0; i < NUM_HISTORY_RING_TABLES && size > max_pages; i++)
		skip_old_pages(&parts[i], snapshot, since);
	quota = page_quota_per_table(parts, max_pages);
	for (HistoryPartition *part = parts; part <= &parts[NUM_HISTORY_RING_TABLES]; part++)
	{
		BlockNumber pages = Min(part->end_block - part->start_block, quota);
		double stride = (double) (part->end_block - part->start_block) / Max(pages, 1);

		complete &= pages == part->end_block - part->start_block;
		for (BlockNumber i = 0; i < pages; i++)
		{
			BlockNumber block = part->start_block + (BlockNumber) ((i + 0.5) * stride);
			OffsetNumber maxoff = get_max_offset(part, block);
			OffsetNumber offnum = 0;

			CHECK_FOR_INTERRUPTS();
			while (next_visible_tuple(part, snapshot, block, &offnum, maxoff))
				if (get_finish_time(part) >= since)
					visit(part->table->read_slot, stride, arg);
		}
		store_close(part->table);
	}
	return complete;
}
