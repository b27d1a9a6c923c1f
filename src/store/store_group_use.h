/* store_group_use.h: lease counters and backlog scan positions for parallel groups */
#ifndef JOBQ_STORE_GROUP_USE_H
#define JOBQ_STORE_GROUP_USE_H

#include "store/store.h"
#include "store/store_group.h"

#define MAX_GROUP_HEADS 64

/*
 * Starting points for backlog scans. For each priority that may have jobs, we keep a lower bound on
 * their group_seq, so that scans can skip the dead index entries of jobs that have left the
 * backlog.
 */
typedef struct GroupHeads
{
	int nheads;
	bool partial;                /* too many priorities, so seqs holds only the first */
	int64 seqs[MAX_GROUP_HEADS]; /* in ascending order */
} GroupHeads;

/* A row of jobq_internal.group_use. The comment on the table explains the fields. */
typedef struct GroupUseRow
{
	ItemPointerData tid; /* invalid if the group has no row yet */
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
