/* group_joins.h: lets concurrent commits see which groups the others are adding jobs to */
#ifndef JOBQ_GROUP_JOINS_H
#define JOBQ_GROUP_JOINS_H

#include "datatype/timestamp.h"

/* Summary of the concurrent commits that are adding jobs to a group. */
typedef struct ConcurrentGroupJoins
{
	/* Start time of the oldest commit (server clock), or 0 if there are none */
	TimestampTz oldest_started_at;
	/* Lower bound on their backlog positions, or PG_INT64_MAX if none is allocated yet */
	int64 min_seq;
} ConcurrentGroupJoins;

extern void group_joins_publish(int32 queue_id, int64 group_id);
extern void group_joins_publish_min_seq(int64 min_seq);
extern void group_joins_unpublish(void);
extern ConcurrentGroupJoins group_joins_lookup(int32 queue_id, int64 group_id);
extern TimestampTz group_joins_request_lock(int64 group_id, TransactionId owner);
extern bool group_joins_lock_is_requested(int64 group_id);

#endif
