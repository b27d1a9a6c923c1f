/* store_group_use.h: the row of a parallel group, with its counters and its first jobs */
#ifndef JOBQ_STORE_GROUP_USE_H
#define JOBQ_STORE_GROUP_USE_H

#include "store/store.h"

#define MAX_GROUP_HEADS 64

/*
 * Where the searches in a backlog begin: for each priority that may have jobs, a group_seq that
 * none of them is before. So no search reads the dead index entries of the jobs that have left.
 */
typedef struct GroupHeads
{
	int nheads;
	bool partial; /* there were too many priorities, so seqs has only the first one */
	int64 seqs[MAX_GROUP_HEADS]; /* ascending */
} GroupHeads;

/* A row of jobq_internal.group_use. The comment on the table explains the fields. */
typedef struct GroupUseRow
{
	ItemPointerData tid; /* invalid: the group has no row yet */
	int64 started;
	int64 ended;
	bool parked;
	GroupHeads heads;
} GroupUseRow;

extern GroupHeads *group_heads_init(GroupHeads *heads);
extern void group_heads_add(GroupHeads *heads, int64 group_seq);
extern void group_heads_merge(GroupHeads *heads, const GroupHeads *other);
extern bool group_heads_cover(const GroupHeads *heads, const GroupHeads *other);
extern bool group_heads_find(const GroupHeads *heads, StoreTable *backlog, Snapshot snapshot,
							 int64 group_id, int priority_bound, int64 seq_bound, BacklogRow *row);
extern bool store_group_use_find(StoreTable *t, Snapshot snapshot, int64 group_id,
								 GroupUseRow *use);
extern void store_group_use_insert(StoreTable *t, int64 group_id, int32 queue_id, int64 version,
								   const GroupUseRow *use);

#endif
