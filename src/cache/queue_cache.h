/* queue_cache.h: the per-session cache of queue settings */
#ifndef JOBQ_QUEUE_CACHE_H
#define JOBQ_QUEUE_CACHE_H

#include <math.h>

#include "utils/jsonb.h"

#include "base/compat.h"
#include "base/counters.h"
#include "base/limits.h"
#include "base/role_ref.h"
#include "shmem/settings_commits.h"
#include "shmem/shmem.h"

typedef enum BackoffKind
{
	BACKOFF_FIXED,
	BACKOFF_LINEAR,
	BACKOFF_EXPONENTIAL,
	BACKOFF_EXPONENTIAL_JITTER
} BackoffKind;

/* Whether a crash is a failed attempt. */
typedef enum CrashPolicy
{
	ON_CRASH_AUTO,  /* only for a job with a single attempt */
	ON_CRASH_RETRY, /* never */
	ON_CRASH_FAIL   /* always */
} CrashPolicy;

/* The columns of jobq_internal.cool_down. */
enum
{
	Anum_cool_down_queue_id = 1,
	Anum_cool_down_group_key,
	Anum_cool_down_until,
	Natts_cool_down = Anum_cool_down_until
};

typedef struct RateLimit
{
	double usecs_per_unit; /* microseconds for each unit of cost; 0: no limit */
	int32 burst;           /* cost that can start at once */
	int64 max_wait_usecs;  /* microseconds for which a debt can keep the next job waiting */
} RateLimit;

/* Returns the rate that allows a cost of limit in each interval. With 0, there is no limit. */
static inline RateLimit
rate_make(int64 limit, int64 interval, int32 burst)
{
	if (limit <= 0)
		return (RateLimit){0};
	return (RateLimit){.usecs_per_unit = (double) Max(interval, 1) / limit,
					   .burst = burst,
					   .max_wait_usecs = Max(interval, USECS_PER_DAY)};
}

/*
 * Returns a cost or a debt, but at most the one after which the next job has the longest wait.
 * Otherwise a single job could stop all queues of a limit for years.
 */
static inline double
rate_clamp_cost(const RateLimit *rate, double cost)
{
	return rate->usecs_per_unit > 0
			   ? fmin(cost, rate->burst - 1 + rate->max_wait_usecs / rate->usecs_per_unit)
			   : 0;
}

/* Returns how many microseconds a rate needs for a cost, within its bound. Rounds up. */
static inline int64
rate_cost_to_usecs(const RateLimit *rate, double cost)
{
	return (int64) fmin(ceil(rate_clamp_cost(rate, cost) * rate->usecs_per_unit),
						(double) (PG_INT64_MAX / 2));
}

/* One of the queues that share a limit. */
typedef struct SharedLimitMember
{
	int32 queue_id;
	QueueSlot *slot; /* NULL: no slot was free */
} SharedLimitMember;

/*
 * A queue as this session remembers it. The address stays valid for the life of the session, while
 * the content is replaced when the queue is read again. Times are in microseconds.
 */
typedef struct QueueInfo
{
	int32 id; /* hash key */
	bool exists;
	bool paused;
	bool notify;
	char name[JOBQ_MAX_QUEUE_NAME + 1];
	RoleRef *owner;
	int32 max_attempts;
	int64 lease;
	int64 timeout; /* 0: none */
	BackoffKind backoff;
	int64 backoff_base;
	int64 backoff_cap;       /* PG_INT64_MAX: none */
	int64 keep_completed;    /* 0: completed jobs are not kept */
	bool predates_restart;   /* shared memory lacks its activity before the server started */
	bool keep_payload;       /* the history has the payloads, too */
	int32 dead_letter_queue; /* 0: none */
	int32 max_payload_bytes;
	CrashPolicy on_crash;

	/* groups */
	int32 group_concurrency; /* leases that a group can have; 0: the groups are ordered */
	bool pass_on_retry;      /* the group continues while a failed job waits for its next attempt */
	bool skip_on_dead;       /* a dead job does not block its group */
	bool has_group_settings; /* some groups have settings of their own */
	bool has_group_cool_downs; /* some groups may be cooling down */
	int32 group_rate_limit;    /* cost of a group that starts in group_rate_interval; 0: no limit */
	int64 group_rate_interval;
	int64 group_lease;   /* 0: the same as lease */
	int32 isolate_above; /* backlog from which a group moves to LANE_BULK; 0: never */

	/* limits of the queue */
	int32 concurrency; /* jobs that run at the same time; 0: no limit */
	int32 rate_limit;  /* cost that starts in an interval; 0: no limit */
	RateLimit rates[NUM_RATES];
	TimestampTz cool_down_until; /* end of the latest cool-down, which may be over; 0: none */
	uint64
		limit_name_hash; /* hash of the limit's name, if queues share these limits; 0: they do not */
	SharedLimitMember *limit_members; /* these queues, including this one */
	int num_limit_members;
	bool lacks_slot; /* this queue or one of the members has no slot */
	bool
		limit_has_reservations; /* at the last look, open transactions had reserved a part of the limit */

	bool aging;                /* old jobs of low priority sometimes come before new urgent ones */
	uint32 events;             /* a bit for each EventKind that the queue records */
	int32 alert_dead;          /* dead letters that raise an alert; 0: no alert */
	int64 alert_dead_interval; /* counts only those that died in this time; 0: counts all */

	/* The last claim of this session has left a suspect, for which its worker had no room. */
	bool skipped_suspects;

	/*
	 * When this session's last claim or probe is worth repeating, because a limit opens or a ticket
	 * becomes due. The time may have passed already. DT_NOEND: there is no such time.
	 */
	TimestampTz retry_at;

	uint64
		settings_commits_seen; /* settings_commits_num_finished() at the last queue_begin_claim() */
	bool stale;                /* queue_is_stale() has returned true since then */

	QueueSlot *slot;         /* NULL: no slot was free */
	uint32 slots_freed_seen; /* jobq_shared->slots_freed at that time */
	uint32 generation;       /* changes with each reading, for caches that depend on the settings */
} QueueInfo;

/* Returns true if the groups of a queue are parallel, and false if they are ordered. */
static inline bool
queue_is_parallel(const QueueInfo *queue)
{
	return queue->group_concurrency > 0;
}

/*
 * Returns true if a snapshot may show jobs that are newer than the settings with which a claim has
 * begun. The claim must then take no more jobs.
 */
static inline bool
queue_is_stale(QueueInfo *queue, Snapshot snapshot)
{
	if (unlikely(settings_commits_visible_since(queue->settings_commits_seen, snapshot)))
		queue->stale = true;
	return queue->stale;
}

/* Returns true if a queue, or one that shares its limit, has no slot but could get one now. */
static inline bool
queue_should_retry_slot_alloc(const QueueInfo *queue)
{
	return queue->lacks_slot &&
		   queue->slots_freed_seen != pg_atomic_read_u32(&jobq_shared->num_slots_freed);
}

/* Returns true if a name is a pattern for the names of queues, which ends with an asterisk. */
static inline bool
queue_name_is_pattern(const text *name)
{
	int length = VARSIZE_ANY_EXHDR(name);

	return length > 0 && VARDATA_ANY(name)[length - 1] == '*';
}

extern QueueSlot *queue_next_limit_member(const QueueInfo *queue, int *position);
JOBQ_NORETURN extern void queue_not_found_error(const text *name);
extern QueueInfo *queue_by_name(const text *name);
extern QueueInfo *queue_find(const text *name);
extern QueueInfo *queue_by_id(int32 id);
extern bool queue_begin_claim(QueueInfo *queue);
extern int queue_list_ids(MemoryContext context, int32 **ids);
extern int queue_parse_backoff(const char *name);
extern int queue_parse_on_crash(const char *name);
extern void queue_check_json(const QueueInfo *queue, const Jsonb *json, const char *argname);

#endif
