/* group_settings.h: per-group settings and rate limits */
#ifndef JOBQ_GROUP_SETTINGS_H
#define JOBQ_GROUP_SETTINGS_H

#include "datatype/timestamp.h"

#include "cache/queue_cache.h"
#include "store/store.h"

/* Tables opened on demand. Zero-initialize, and call group_settings_close_tables() when done. */
typedef struct GroupSettingsTables
{
	StoreTable *setting;
	StoreTable *rate;
	StoreTable *cool_down;
} GroupSettingsTables;

typedef struct GroupSettings
{
	bool paused;
	int concurrency;             /* max concurrent leases for a parallel group */
	int weight;                  /* consecutive turns per round, each of up to group_batch jobs */
	int64 lease_usecs;           /* lease duration, or 0 if the group doesn't set one */
	RateLimit rate;              /* usecs_per_unit is 0 if unlimited */
	TimestampTz cool_down_until; /* end of the active cool-down, or 0 if none */
} GroupSettings;

extern void group_settings_read(GroupSettingsTables *tables, QueueInfo *queue, const text *key,
								GroupSettings *settings);
extern bool group_settings_may_exist(QueueInfo *queue);
extern TimestampTz group_rate_next_start_time(GroupSettingsTables *tables, QueueInfo *queue,
											  const text *key);
extern TimestampTz group_next_start_time(GroupSettingsTables *tables, QueueInfo *queue,
										 const text *key, const GroupSettings *settings);
extern void group_rate_shorten_delay(GroupSettingsTables *tables, QueueInfo *queue, const text *key,
									 const RateLimit *rate);
extern void group_rate_charge(GroupSettingsTables *tables, QueueInfo *queue, const text *key,
							  const RateLimit *rate, TimestampTz now, int32 cost);
extern bool group_rate_clear_debt(QueueInfo *queue, const text *key);
extern void group_settings_close_tables(GroupSettingsTables *tables);

static inline bool
keys_equal(const text *a, const text *b)
{
	return VARSIZE_ANY_EXHDR(a) == VARSIZE_ANY_EXHDR(b) &&
		   memcmp(VARDATA_ANY(a), VARDATA_ANY(b), VARSIZE_ANY_EXHDR(a)) == 0;
}

#endif
