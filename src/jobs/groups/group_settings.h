/* group_settings.h: the settings and the rate limit of a group */
#ifndef JOBQ_GROUP_SETTINGS_H
#define JOBQ_GROUP_SETTINGS_H

#include "datatype/timestamp.h"

#include "cache/queue_cache.h"
#include "store/store.h"

/* Tables that the functions below open on first use. Start with zeros, end with group_settings_close_tables(). */
typedef struct GroupSettingsTables
{
	StoreTable *setting;
	StoreTable *rate;
	StoreTable *cool_down;
} GroupSettingsTables;

typedef struct GroupSettings
{
	bool paused;
	int concurrency;   /* leases that a parallel group can have */
	int weight;        /* a lease can have this many times the jobs that the worker asks for */
	int64 lease_usecs; /* length in microseconds, if the group sets it, else 0 */
	RateLimit rate;    /* gap 0: no limit */
	TimestampTz cool_down_until; /* end of a cool-down that is not over; 0: none */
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
