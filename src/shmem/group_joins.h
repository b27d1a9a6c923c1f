/* group_joins.h: lets concurrent commits see which groups the others are adding jobs to */
#ifndef JOBQ_GROUP_JOINS_H
#define JOBQ_GROUP_JOINS_H

#include "datatype/timestamp.h"

/* The other commits that are adding jobs to a group. */
typedef struct ConcurrentGroupJoins
{
	TimestampTz
		oldest_started_at; /* when the oldest has begun, by the server's clock; 0: there is none */
	int64 min_seq;         /* none of their places is smaller; PG_INT64_MAX: they have none yet */
} ConcurrentGroupJoins;

extern void group_joins_publish(int32 queue_id, int64 group_id);
extern void group_joins_publish_min_seq(int64 min_seq);
extern void group_joins_unpublish(void);
extern ConcurrentGroupJoins group_joins_lookup(int32 queue_id, int64 group_id);
extern TimestampTz group_joins_request_lock(int64 group_id, TransactionId owner);
extern bool group_joins_lock_is_requested(int64 group_id);

#endif
