/* group_settings.h: the settings and the rate limit of a group */
#ifndef JOBQ_GROUP_SETTINGS_H
#define JOBQ_GROUP_SETTINGS_H

#include "datatype/timestamp.h"

#include "cache/queue_cache.h"
#include "store/store.h"

/* Tables that the functions below open on first use. Start with zeros, end with group_close(). */
typedef struct GroupTables
{
	StoreTable *setting;
	StoreTable *rate;
	StoreTable *cool_down;
} GroupTables;

typedef struct GroupSettings
{
	bool paused;
	int concurrency; /* leases that a parallel group can have */
	int weight;      /* a lease can have this many times the jobs that the worker asks for */
	int64 lease;     /* length in microseconds, if the group sets it, else 0 */
	Rate rate;       /* gap 0: no limit */
	TimestampTz cool_down_until; /* end of a cool-down that is not over; 0: none */
} GroupSettings;

extern void group_settings(GroupTables *t, QueueInfo *queue, const text *key,
						   GroupSettings *settings);
extern bool group_is_special(QueueInfo *queue);
extern TimestampTz group_rate_free(GroupTables *t, QueueInfo *queue, const text *key);
extern TimestampTz group_free_at(GroupTables *t, QueueInfo *queue, const text *key,
								 const GroupSettings *settings);
extern void group_rate_shorten(GroupTables *t, QueueInfo *queue, const text *key, const Rate *rate);
extern void group_rate_use(GroupTables *t, QueueInfo *queue, const text *key, const Rate *rate,
						   TimestampTz now, int32 cost);
extern bool group_rate_clear_debt(QueueInfo *queue, const text *key);
extern void group_close(GroupTables *t);

static inline bool
same_key(const text *a, const text *b)
{
	return VARSIZE_ANY_EXHDR(a) == VARSIZE_ANY_EXHDR(b) &&
		   memcmp(VARDATA_ANY(a), VARDATA_ANY(b), VARSIZE_ANY_EXHDR(a)) == 0;
}

#endif
