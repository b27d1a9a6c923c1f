/*-------------------------------------------------------------------------
 *
 * store_sample.c
 *		Finds the groups with the longest backlogs, without reading the backlogs.
 *
 * The first column of the index of jobq_internal.group_backlog is the group. So the entries of a
 * group are next to each other, and a long backlog fills whole leaf pages. The level above the
 * leaves has one entry for each leaf page, with the first group of that page. These entries are a
 * sample of every 200th job or so: they name each group that fills a leaf page, and some of the
 * shorter ones. A few pages are enough for a million jobs.
 *
 * No index scan returns these entries, so this file reads the pages of the index itself. It only
 * needs what the server's own amcheck and pageinspect rely on, too.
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

/* Of the groups that have only one page in the sample, about so many are returned. */
#define MAX_SINGLE_PAGE_GROUPS 500

/* Copies a page of the index into page. Returns its data about the tree. */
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
 * Returns the first page of the level above the leaves, or P_NONE if there is at most one leaf. The
 * way there may lead to a page that was split or deleted meanwhile. The wanted page is then to the
 * right of it, or the sample begins a little later.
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
 * Removes most groups with only one page from a large sample. Most of them have a short backlog,
 * and the caller is to look only at a limited number of groups. Returns how many are left.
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
 * Returns the groups of the sample in *sample, a new array in the current memory context, in the
 * order of their ids. The result is their number. The caller has a snapshot, so that no page which
 * this function is about to read can be used for something else.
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
		/* The first entry has no key, but the high key of the page before it is the same. */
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
