/*-------------------------------------------------------------------------
 *
 * store_recent.c
 *		Reads or samples recently finished jobs.
 *
 * The history has no index on finish time, because every completion would pay for it. However, the
 * ring tables are append-only, so their pages are roughly in time order and we can find the first
 * relevant page by binary search. If too many pages remain, we sample them at even intervals. That
 * covers the whole period at a cost independent of the number of jobs.
 *
 * Sampling could miss a quiet queue entirely. When a single queue is requested, we therefore use
 * the queue index for any table in which it has few jobs.
 *
 * After a vacuum, a few new rows may land in old pages, where the binary search can miss them. We
 * therefore use binary search only if there are too many pages to read in full, and never for
 * history_far, which is unordered.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "executor/executor.h"
#include "miscadmin.h"
#include "storage/bufmgr.h"
#include "utils/rel.h"
#include "utils/timestamp.h"

#include "store/store_entry_scan.h"
#include "store/store_queue.h"
#include "store/store_recent.h"

/* Use the queue index only if a table has at most this many of the queue's jobs. */
#define MAX_INDEX_SCAN_JOBS 2000

/* A history table, and the range of its blocks that may contain recent rows. */
typedef struct HistoryPartition
{
	StoreTable *table;
	BlockNumber start_block;
	BlockNumber end_block;
} HistoryPartition;

/* Fetch a page's next visible tuple into the table's read slot. *offnum must start at 0. */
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

/* Return the highest offset number on a page. */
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

/*
 * Use binary search to advance part->start_block to the last page whose first job finished earlier
 * than "since". Empty pages are treated as recent.
 */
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
 * Return the largest per-table page limit that keeps the total within max_pages. Using the same
 * limit for every table means that large tables can't crowd small ones out of the sample.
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

/* Does the table hold at most MAX_INDEX_SCAN_JOBS of the queue's jobs? Reads only the index. */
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
 * Call visit() for the jobs that finished at or after "since". If queue_id is nonzero, jobs from
 * other queues may be skipped.
 *
 * We read no more than about max_pages pages. If that isn't enough, visit() receives a sample with
 * weights greater than 1, and we return false.
 */
bool
store_recent_foreach_job(Snapshot snapshot, int32 queue_id, TimestampTz since, int max_pages,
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
		parts[i] = (HistoryPartition) {table, 0, RelationGetNumberOfBlocks(table->rel)};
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
