/* group_joins.h: lets concurrent commits see which groups the others are adding jobs to */
#ifndef JOBQ_GROUP_JOINS_H
#define JOBQ_GROUP_JOINS_H

#include "datatype/timestamp.h"

/* The other commits that are adding jobs to a group. */
typedef struct GroupJoins
{
	TimestampTz since; /* when the oldest has begun, by the server's clock; 0: there is none */
	int64 first_place; /* none of their places is smaller; PG_INT64_MAX: they have none yet */
} GroupJoins;

extern void group_joins_announce(int32 queue_id, int64 group_id);
extern void group_joins_announce_place(int64 first_place);
extern void group_joins_withdraw(void);
extern GroupJoins group_joins_look(int32 queue_id, int64 group_id);
extern TimestampTz group_joins_want_lock(int64 group_id, TransactionId owner);
extern bool group_joins_lock_is_wanted(int64 group_id);

#endif
