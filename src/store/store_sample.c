/*-------------------------------------------------------------------------
 *
 * store_sample.c
 *		Finds the groups with the longest backlogs, without reading the backlogs.
 *
 * The index on jobq_internal.group_backlog starts with the group ID, so a long backlog fills
 * consecutive leaf pages. The level above the leaves has one pivot tuple per leaf page, identifying
 * that page's first group. These tuples amount to a sample of about one job in 200, which includes
 * every group that fills a leaf page and some smaller ones. A few pages are enough to cover a
 * million jobs.
 *
 * Index scans don't return pivot tuples, so we read the B-tree pages directly. We rely only on
 * details that amcheck and pageinspect also depend on.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/nbtree.h"
#include "miscadmin.h"
#include "storage/bufmgr.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"

#include "store/store_sample.h"

/* Of the groups that appear only once in the sample, return no more than about this many. */
#define MAX_SINGLE_PAGE_GROUPS 500

/* Copy an index page into local memory, and return the copy's B-tree opaque data. */
static BTPageOpaque
copy_page(Relation index, BlockNumber block, char *page)
{
	Buffer buffer = ReadBuffer(index, block);

	LockBuffer(buffer, BT_READ);
	memcpy(page, BufferGetPage(buffer), BLCKSZ);
	UnlockReleaseBuffer(buffer);
	return BTPageGetOpaque(page);
}

/*
 * Return the leftmost page on the level above the leaves, or P_NONE if there is at most one leaf.
 * Concurrent page splits and deletions are harmless: either we recover by moving right, or the
 * sample starts slightly later.
 */
static BlockNumber
find_leftmost_leaf_parent(Relation index, char *page)
{
	BlockNumber block;
	uint32 level;

	(void) copy_page(index, BTREE_METAPAGE, page);
	block = BTPageGetMeta(page)->btm_fastroot;
	level = BTPageGetMeta(page)->btm_fastlevel;
	if (level == 0)
		return P_NONE;
	while (level > 1 && block != P_NONE)
	{
		BTPageOpaque opaque = copy_page(index, block, page);

		if (P_IGNORE(opaque))
		{
			block = opaque->btpo_next;
			continue;
		}
		block = BTreeTupleGetDownLink(
			(IndexTuple) PageGetItem(page, PageGetItemId(page, P_FIRSTDATAKEY(opaque))));
		level--;
	}
	return block;
}

/*
 * Thin out the groups that appear only once in a large sample, to limit how many the caller has to
 * examine. Most of them have short backlogs anyway. Returns the new sample size.
 */
static int
downsample_small_groups(GroupSample *sample, int n)
{
	int one_page = 0;
	int seen = 0;
	int kept = 0;
	int step;

	for (int i = 0; i < n; i++)
		one_page += sample[i].npages == 1;
	step = one_page / MAX_SINGLE_PAGE_GROUPS + 1;
	for (int i = 0; i < n; i++)
		if (sample[i].npages > 1 || seen++ % step == 0)
			sample[kept++] = sample[i];
	return kept;
}

/*
 * Sample the backlog index. Sets *sample to a palloc'd array of groups in ID order, and returns its
 * length. The caller must hold a snapshot, which keeps the pages we are about to visit from being
 * recycled.
 */
int
store_backlog_sample(StoreTable *backlog, GroupSample **sample)
{
	Relation index = store_get_index(backlog, INDEX_GROUP_BACKLOG_ORDER);
	PGAlignedBlock page;
	BlockNumber block = find_leftmost_leaf_parent(index, page.data);
	int capacity = 1024;
	int n = 0;

	Assert(HaveRegisteredOrActiveSnapshot());

	*sample = palloc(capacity * sizeof(GroupSample));
	while (block != P_NONE)
	{
		BTPageOpaque opaque = copy_page(index, block, page.data);

		CHECK_FOR_INTERRUPTS();
		block = opaque->btpo_next;
		if (P_IGNORE(opaque))
			continue;
		/* Include the high key, which stands in for the next page's keyless first downlink. */
		for (OffsetNumber i = P_HIKEY; i <= PageGetMaxOffsetNumber(page.data); i++)
		{
			IndexTuple entry = (IndexTuple) PageGetItem(page.data, PageGetItemId(page.data, i));
			int64 group_id;
			bool isnull;

			if (BTreeTupleGetNAtts(entry, index) == 0)
				continue;
			group_id = DatumGetInt64(index_getattr(entry, 1, RelationGetDescr(index), &isnull));
			if (n > 0 && (*sample)[n - 1].group_id == group_id)
			{
				(*sample)[n - 1].npages++;
				continue;
			}
			if (n == capacity)
			{
				capacity *= 2;
				*sample = repalloc_huge(*sample, capacity * sizeof(GroupSample));
			}
			(*sample)[n].group_id = group_id;
			(*sample)[n++].npages = 1;
		}
	}
	return downsample_small_groups(*sample, n);
}
