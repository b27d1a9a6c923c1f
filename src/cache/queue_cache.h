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

/* Whether a crash counts as a failed attempt. */
typedef enum CrashPolicy
{
	ON_CRASH_AUTO,  /* only if the job is limited to one attempt */
	ON_CRASH_RETRY, /* never */
	ON_CRASH_FAIL   /* always */
} CrashPolicy;

/* Columns of jobq_internal.cool_down. */
enum
{
	Anum_cool_down_queue_id = 1,
	Anum_cool_down_group_key,
	Anum_cool_down_until,
	Natts_cool_down = Anum_cool_down_until
};

typedef struct RateLimit
{
	double usecs_per_unit; /* microseconds per cost unit, or 0 if unlimited */
	int32 burst;           /* burst size, in cost units */
	/* Upper bound on how long the cost of earlier jobs can delay the next job. */
	int64 max_wait_usecs;
} RateLimit;

/* Build a RateLimit that allows "limit" cost units per interval. A limit of 0 means unlimited. */
static inline RateLimit
rate_make(int64 limit, int64 interval, int32 burst)
{
	if (limit <= 0)
		return (RateLimit) {0};
	return (RateLimit) {.usecs_per_unit = (double) Max(interval, 1) / limit,
						.burst = burst,
						.max_wait_usecs = Max(interval, USECS_PER_DAY)};
}

/*
 * Clamp a cost (one job's, or an accumulated total) so that it delays the next job by at most
 * max_wait_usecs. Otherwise a single expensive job could stall every queue that shares the limit
 * for years.
 */
static inline double
rate_clamp_cost(const RateLimit *rate, double cost)
{
	return rate->usecs_per_unit > 0
			   ? fmin(cost, rate->burst - 1 + rate->max_wait_usecs / rate->usecs_per_unit)
			   : 0;
}

/*
 * Convert a cost to the delay that it causes under this rate limit, in microseconds. The cost is
 * clamped first, and the result is rounded up.
 */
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
	QueueSlot *slot; /* NULL if no slot was available */
} SharedLimitMember;

/*
 * A cached queue. The struct is updated in place when the queue is reloaded, so its address is
 * valid for the life of the session. Durations are in microseconds.
 */
typedef struct QueueInfo
{
	int32 id; /* hash key */
	bool exists;
	bool paused;
	bool notify;
	char name[JOBQ_MAX_QUEUE_NAME + 1];
	RoleRef *owner;
	QueueCommands commands; /* set if its jobs are SQL commands, which run as the owner */
	int32 max_attempts;
	int64 lease;
	int64 timeout; /* 0 if there is no timeout */
	BackoffKind backoff;
	int64 backoff_base;
	int64 backoff_cap;    /* PG_INT64_MAX if there is no cap */
	int64 keep_completed; /* history retention, or 0 to discard completed jobs */
	/*
	 * True if the queue was created before the server started, in which case its statistics in
	 * shared memory are incomplete.
	 */
	bool predates_restart;
	bool keep_payload;       /* retain payloads in the history? */
	int32 dead_letter_queue; /* queue ID, or 0 if none */
	int32 max_payload_bytes;
	CrashPolicy on_crash;

	/* group settings */
	int32 group_concurrency;   /* maximum leases per group, or 0 for FIFO groups */
	bool pass_on_retry;        /* a job awaiting a retry does not block its group */
	bool skip_on_dead;         /* a dead job does not block its group */
	bool has_group_settings;   /* some groups override the queue's settings */
	bool has_group_cool_downs; /* some groups may be cooling down */
	int32 group_rate_limit;    /* cost units per group per interval, or 0 if unlimited */
	int64 group_rate_interval;
	int64 group_lease;   /* 0 means use the queue's lease duration */
	int32 isolate_above; /* backlog size that moves a group to LANE_BULK; 0 disables */

	/* queue-wide limits */
	int32 concurrency; /* maximum concurrent jobs, or 0 if unlimited */
	int32 rate_limit;  /* cost units per interval, or 0 if unlimited */
	RateLimit rates[NUM_RATES];
	TimestampTz cool_down_until;      /* end of the latest cool-down (possibly past), or 0 */
	uint64 limit_name_hash;           /* hash of the shared limit's name, or 0 if none */
	SharedLimitMember *limit_members; /* queues sharing the limit, including this one */
	int num_limit_members;
	/* True if this queue, or one that shares its limit, has no shared memory slot. */
	bool lacks_slot;
	/* True if, when we last checked, uncommitted claims had reserved part of the limit. */
	bool limit_has_reservations;

	bool aging;                /* let old low-priority jobs occasionally jump ahead */
	uint32 events;             /* bitmask of the EventKinds to record */
	int32 alert_dead;          /* number of dead jobs that triggers an alert; 0 disables */
	int64 alert_dead_interval; /* time window for alert_dead, or 0 to count all dead jobs */

	/* True if this session's last claim skipped a suspect because of the worker's quota. */
	bool skipped_suspects;

	/*
	 * When to retry this session's last claim or probe: the time at which a limit frees up or a
	 * ticket becomes due. May be in the past. DT_NOEND if there is no such time.
	 */
	TimestampTz retry_at;

	/* Value of settings_commits_num_finished() at the last queue_begin_claim(). */
	uint64 settings_commits_seen;
	bool stale; /* set by queue_is_stale(), cleared by queue_begin_claim() */

	QueueSlot *slot;         /* NULL if no slot was available */
	uint32 slots_freed_seen; /* jobq_shared->num_slots_freed when we requested the slot */
	uint32 generation;       /* incremented on each reload, to invalidate dependent caches */
} QueueInfo;

/* Return true if the queue has parallel groups rather than FIFO groups. */
static inline bool
queue_is_parallel(const QueueInfo *queue)
{
	return queue->group_concurrency > 0;
}

/*
 * Return true if the snapshot might see jobs that are newer than the settings loaded by
 * queue_begin_claim(). If so, the caller must stop claiming jobs.
 */
static inline bool
queue_is_stale(QueueInfo *queue, Snapshot snapshot)
{
	if (unlikely(settings_commits_visible_since(queue->settings_commits_seen, snapshot)))
		queue->stale = true;
	return queue->stale;
}

/*
 * Return true if this queue, or one that shares its limit, failed to get a shared memory slot, and
 * a slot has been freed since.
 */
static inline bool
queue_should_retry_slot_alloc(const QueueInfo *queue)
{
	return queue->lacks_slot &&
		   queue->slots_freed_seen != pg_atomic_read_u32(&jobq_shared->num_slots_freed);
}

/* Return true if a queue name is a wildcard pattern, meaning that it ends with an asterisk. */
static inline bool
queue_name_is_pattern(const text *name)
{
	int length = VARSIZE_ANY_EXHDR(name);

	return length > 0 && VARDATA_ANY(name)[length - 1] == '*';
}

extern QueueSlot *queue_next_limit_member(const QueueInfo *queue, int *position);
JOBQ_NORETURN extern void queue_not_found_error(const text *name);
JOBQ_NORETURN extern void queue_not_found_error_with_hint(const text *name, const char *hint);
extern QueueInfo *queue_by_name(const text *name);
extern QueueInfo *queue_find(const text *name);
extern QueueInfo *queue_by_id(int32 id);
extern void queue_reject_commands(const QueueInfo *queue, const char *action);
extern bool queue_begin_claim(QueueInfo *queue);
extern int queue_list_ids(MemoryContext context, int32 **ids);
extern bool queue_exists_dirty(int32 id);
extern int queue_parse_backoff(const char *name);
extern int queue_parse_on_crash(const char *name);
extern void queue_check_json(const QueueInfo *queue, const Jsonb *json, const char *argname);
extern bool queue_accepts_result(const QueueInfo *queue, const Jsonb *result);

#endif
