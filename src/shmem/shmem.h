/*-------------------------------------------------------------------------
 *
 * shmem.h
 *		The structures that jobq keeps in shared memory.
 *
 * Everything except JoinSlot is a hint, which jobq can rebuild from the tables at any time. Losing
 * a hint costs time, but never loses a job. See README.md in this directory for the rules that
 * hints follow.
 *
 * Take locks in this order, and hold as few of them as possible:
 *		JobqShared.lock				LWLock: slots of databases and queues, and their hash table
 *		JobqShared.limit_lock		LWLock: how much of their limits the queues use
 *		JobqShared.executor_lock	LWLock: executor slots
 *		JobqShared.extension_lock	LWLock: leases that were extended while their rows were locked
 *		JobqShared.worker_lock		LWLock: worker reports, and each queue's versions
 *		DbSlot.count_lock			LWLock: a recount against the commits that change counters
 *		QueueSlot.cursor_lock		LWLock: claim cursors of a queue
 *		JobqShared.event_lock		LWLock: the event buffer
 *		any spinlock				only for a few loads and stores, and never two at once
 * Code that holds one of the LWLocks does not allocate memory, does not sleep and cannot fail.
 *
 *-------------------------------------------------------------------------
 */
#ifndef JOBQ_SHMEM_H
#define JOBQ_SHMEM_H

#include "access/transam.h"
#include "datatype/timestamp.h"
#include "port/atomics.h"
#include "storage/condition_variable.h"
#include "storage/latch.h"
#include "storage/lwlock.h"
#include "storage/spin.h"

#include "base/counters.h"
#include "base/lanes.h"
#include "base/limits.h"
#include "shmem/wait_list.h"

#define CURSOR_LOG 64
#define CURSOR_OPEN_INTERVALS 32
#define ROLLBACK_SLOTS 16384
#define DONE_SLOTS 16384
#define DONE_LOCKS 64
#define LAUNCHER_PROBES 2
#define RECOUNT_MAX_XIDS 4096
#define ALERT_BUCKETS 16
#define JOB_WAIT_SLOTS 64
#define LEASE_EXTENSION_SLOTS 16384
#define JOIN_QUEUE_BITS 256
#define JOIN_GROUP_BITS 8192
#define WANTED_GROUP_SLOTS 1024
#define SETTINGS_COMMIT_SLOTS 64
#define EXECUTOR_PROGRESS_BYTES 1024
/* Bucket i of the metrics counts times of up to 4^i ms. The last one also counts longer times. */
#define METRIC_BUCKETS 15
#define TIME_BUCKETS (8 * METRIC_BUCKETS) /* see histogram.h */
#define REPORT_QUEUES_MAX 128

/* An open interval: sequence numbers below the start of a cursor that a claim must scan again. */
typedef struct CursorInterval
{
	int64 lo;
	int64 hi;
	uint64 id;     /* tells apart two intervals with the same bounds */
	bool reserved; /* a claim is scanning it, so the others try the rest of the lane first */
} CursorInterval;

/*
 * The claim cursor of one lane and priority of a queue. QueueSlot.cursor_lock protects it.
 * claim_cursor.c explains the protocol.
 */
typedef struct ClaimCursor
{
	int32 next; /* cursor of the next higher priority, or the next free one; -1: the last */
	int16 priority;
	bool exhausted;   /* a scan that began at exhausted_gen left no ticket */
	bool contended;   /* claims have overlapped, and the lane has not been empty since */
	bool reach_known; /* highest also covers the tickets that are older than the cursor */
	uint64 exhausted_gen;
	uint64 scans;  /* number of scans that have ended */
	int64 highest; /* the highest sequence number that was announced */
	uint64 gen;    /* number of announcements so far */
	int64 start;   /* claims scan from this sequence number on */
	int64 span;    /* sequence numbers per job taken, in the latest claim; 0: not known */
	uint64 next_id;
	int nopen;
	CursorInterval open[CURSOR_OPEN_INTERVALS]; /* added in the order of lo */
	struct
	{
		int64 lo;
		int64 hi;
	} log[CURSOR_LOG]; /* the latest announcements; number gen is in log[gen % CURSOR_LOG] */
} ClaimCursor;

typedef struct TimeHistogram
{
	int64 buckets[TIME_BUCKETS];
	int64 count;
	int64 sum; /* microseconds */
} TimeHistogram;

/*
 * What a queue has done in the last minutes and hours. Each sample has the totals of the queue just
 * before its first commit in a minute or hour; see queue_flow.h.
 */
#define FLOW_MINUTES 60
#define FLOW_HOURS 48

typedef enum FlowValue
{
	FLOW_ENQUEUED,
	FLOW_COMPLETED,
	FLOW_FAILED,
	FLOW_DEAD,
	FLOW_EXPIRED_LEASES,
	FLOW_READY, /* no total, but the number of ready jobs */
	NUM_FLOW_VALUES
} FlowValue;

/* The median and the 95th percentile of each kind of time, in seconds. -1: there was no time. */
typedef struct FlowTimes
{
	float4 p50[NUM_TIMES];
	float4 p95[NUM_TIMES];
} FlowTimes;

typedef struct FlowSample
{
	int64 number;                   /* of the minute or hour, counted from time 0; 0: none */
	uint32 values[NUM_FLOW_VALUES]; /* only their differences count, so they may overflow */
	FlowTimes times;                /* set when the next sample is stored */
} FlowSample;

/* The samples of the minutes, or those of the hours. */
typedef struct FlowSeries
{
	int64 latest;                            /* number of the latest sample; 0: none */
	uint32 buckets[NUM_TIMES][TIME_BUCKETS]; /* the histograms when it was stored */
	FlowSample samples[FLOW_MINUTES];        /* that of number n is at n % FLOW_MINUTES */
} FlowSeries;

#define VERSION_SIZE (64 + 1)
#define QUEUE_VERSIONS 8

/* A period in which a queue's workers reported an application version; see queue_versions.c. */
typedef struct QueueVersion
{
	TimestampTz first_seen;
	TimestampTz last_seen;
	bool is_deploy; /* false if the version may have been running before first_seen */
	char name[VERSION_SIZE];
} QueueVersion;

typedef struct QueueVersions
{
	int n;
	QueueVersion entries[QUEUE_VERSIONS]; /* ordered by first_seen */
} QueueVersions;

/* Up to when starts have used a rate. */
typedef struct RateTime
{
	TimestampTz until;
	double reach; /* until is wrong if it is further ahead than this cost can move it */
} RateTime;

/* How far starts have used a rate, and what jobq_internal.queue_rate says about that. */
typedef struct RateUse
{
	RateTime at;       /* each start moves it by the cost of the job */
	RateTime saved;    /* a committed row has at least this time; until 0: not known */
	bool has_new_rows; /* the scheduler must replace the rows by a single one */
	bool was_cleared;  /* the rows have a debt that resume_queue() has cleared */
} RateUse;

typedef struct QueueSlot
{
	slock_t mutex;
	Oid db_oid; /* InvalidOid: the slot is free */
	Oid ext_oid;
	int32 queue_id;

	/* Claim cursors, under cursor_lock. */
	LWLock cursor_lock;
	int ncursors;                /* number of cursors of the queue */
	int32 lane_head[NUM_LANES];  /* index of the cursor with the lowest priority; -1: none */
	bool lane_known[NUM_LANES];  /* every priority that has tickets has a cursor */
	uint32 lane_lost[NUM_LANES]; /* how often lane_known became false */
	pg_atomic_uint32 lane_turn;  /* number of the next claim, which decides the order of lanes */

	pg_atomic_uint64 claims;        /* claims so far */
	pg_atomic_uint64 claim_buffers; /* pages that those claims read */

	QueueWaits waits; /* the sessions that wait for a job of this queue */

	/*
	 * How many executors may run jobs of this queue at a time. 0 if the queue has no handler or is
	 * paused, or if the handlers of the database are stopped.
	 */
	pg_atomic_uint32 handlers;

	/* When a handler was last interrupted for another queue, under executor_lock; 0: never. */
	TimestampTz preempted_at;

	/*
	 * A commit that enqueued jobs must not overlap with a drop of the queue. The commit first
	 * increments committing, then checks dropping. The drop first sets dropping, then waits until
	 * committing is 0.
	 */
	pg_atomic_uint32 committing;
	pg_atomic_uint32 dropping;

	/*
	 * watched shows whether other jobs may depend on jobs of this queue. ending counts the commits
	 * that end jobs of this queue and rely on no other transaction naming them.
	 * jobs/workflows/dependency.c explains the protocol.
	 */
	pg_atomic_uint32 watched;
	pg_atomic_uint32 ending;

	/* Whether live jobs of the queue may have step rows (StepState, jobs/workflows/step.c). */
	pg_atomic_uint32 steps;

	/* Counters and times, under mutex. */
	bool exact; /* the gauges in counts agree with the tables */
	int64 counts[NUM_COUNTERS];
	uint64 counted_by; /* DbSlot.recount_id of the recount that set the gauges */
	TimeHistogram times[NUM_TIMES];
	TimestampTz flow_next; /* the commits from this time on begin a new sample */
	FlowSeries minutes;
	FlowSeries hours;
	int64 recount[NUM_GAUGES];  /* changes that the running recount does not see */
	TimestampTz next_due;       /* when the next delayed ticket is due; DT_NOBEGIN: not known */
	TimestampTz delayed_cursor; /* no ticket is due before it, unless delayed_low is earlier */
	TimestampTz delayed_low;    /* earliest ticket added since the scheduler last looked */
	TimestampTz last_claim;     /* when a worker last asked for jobs; 0: not since the start */
	TimestampTz rate_opens;     /* until when the rates were last found without room */
	TimestampTz last_repeated_failure; /* see xact_repeated_failure(); 0: none since the start */
	int64 retrying_job;                /* the job that has failed then */
	bool notify_wanted;                /* the scheduler must send a NOTIFY */

	/* Under mutex; see log_deaths.c. */
	int64 unlogged_deaths;
	int64 dead_job; /* the last of them */

	/* The alert for too many dead letters, under mutex; see dead_alert.c. */
	bool alerted;       /* an alert is active: the queue has reached the threshold */
	bool alert_wanted;  /* the scheduler must raise the alert */
	int64 alert_count;  /* number of dead letters when the alert began */
	int64 alert_width;  /* length of a bucket of alert_deaths, in microseconds */
	int64 alert_bucket; /* number of the newest bucket, counted from time 0 */
	int64 alert_deaths[ALERT_BUCKETS];

	/* Jobs that open transactions have taken, or may still take; under mutex. */
	int64 reserved;

	/* The use of the rates, under JobqShared.limit_lock. See jobs/claims/rate.c. */
	RateUse rates[NUM_RATES];
	bool rates_known; /* they contain the starts before the last start of the server */

	/* Whom the end of a job wakes. Copied from the settings by each session that reads them. */
	bool limited;       /* the jobs of the queue may count for a limit of concurrency */
	uint64 limit_group; /* hash of the limit's name, if queues share it; else 0 */

	/* Position of the queue's newest event that the buffer has overwritten, under event_lock. */
	uint64 event_gone;

	QueueVersions versions; /* under JobqShared.worker_lock */
} QueueSlot;

/* Numbers that this server has reserved in the database and can now assign without a lookup. */
typedef struct NumberBlock
{
	int64 next;
	int64 limit; /* the first number after the block */
} NumberBlock;

/*
 * The tasks of the scheduler, in the order in which it runs them if several are due. Each has a
 * constant of the same name in maintenance/.
 */
typedef enum TaskId
{
	TASK_MAKE_DUE_JOBS_READY,
	TASK_FIRE_SCHEDULES,
	TASK_END_EXPIRED_LEASES,
	TASK_EXPIRE_JOBS,
	TASK_END_LEASES_OF_ENDED_SESSIONS,
	TASK_DRAIN_WORKERS,
	TASK_COUNT_ROLLED_BACK_CLAIMS,
	TASK_READ_HANDLERS,
	TASK_SYNC_ROLE_DEPENDENCIES,
	TASK_NOTIFY_LISTENERS,
	TASK_WAKE_NEXT_WAITER,
	TASK_CANCEL_MEMBERS,
	TASK_RESOLVE_DEPENDENTS,
	TASK_RECHECK_DEPENDENCIES,
	TASK_RAISE_DEAD_ALERTS,
	TASK_LOG_DEATHS,
	TASK_SEND_EVENTS,
	TASK_SAVE_RATES,
	TASK_RECOUNT_JOBS,
	TASK_FIND_LOST_TICKETS,
	TASK_TRIM_HISTORY,
	TASK_DELETE_EXPIRED_ONCE_RECORDS,
	TASK_DELETE_EXPIRED_UNIQUE_KEYS,
	TASK_DELETE_UNUSED_MEMBERS,
	TASK_DELETE_UNUSED_OUTCOMES,
	NUM_TASKS
} TaskId;

/* When a task has something to do. DT_NOBEGIN means "now", DT_NOEND "never". */
typedef struct TaskTime
{
	TimestampTz next;      /* when the task runs next */
	TimestampTz announced; /* earliest time announced to the scheduler since the last run */
} TaskTime;

typedef struct DbSlot
{
	slock_t mutex;
	Oid db_oid;  /* InvalidOid: the slot is free */
	Oid ext_oid; /* oid of the extension, which changes when it is dropped and created again */

	/* The scheduler and what it has to do, under mutex. */
	NumberBlock ids;
	NumberBlock tokens;
	int64 last_safe_block;  /* blocks of ids up to this one need no flush of the WAL */
	int64 generation;       /* of the tokens; 0: not known yet */
	Latch *scheduler_latch; /* NULL: no scheduler runs, or it is about to exit */
	int scheduler_pid;
	bool wanted;         /* the launcher must start a scheduler */
	uint32 requests;     /* counts how often a scheduler was asked for while none ran */
	TimestampTz wake_at; /* when the launcher must start an idle scheduler again */
	bool make_room;      /* the scheduler must exit soon, because its worker slot is needed */
	TimestampTz last_start;
	int failures; /* number of schedulers that failed in a row */
	bool refused; /* the last scheduler could not run, and has logged why */
	TaskTime tasks[NUM_TASKS];
	TimestampTz lease_cursor;  /* no lease ends before it, unless a commit has announced one */
	TimestampTz expiry_cursor; /* the same of jobs that expire */
	uint64 activity;           /* grows with commits; while it does not, no rescan is needed */
	uint64 rescan_activity;    /* value of activity when the last rescan began */
	TimestampTz next_rescan;   /* the earliest time for it */
	TimestampTz totals_since;
	TimestampTz adopted_at;   /* when the extension was created or adopted; 0: before the start */
	TimestampTz replanned_at; /* see shmem_set_replanned() */
	TimestampTz last_damage;  /* when a call last failed because of damaged rows; 0: never */

	pg_atomic_uint64 disk_full_at; /* set by liveness_disk_full(); 0: never */
	pg_atomic_uint64 multixacts;   /* locks on leases and jobs that another transaction shared */

	/* How far the clock of a test database is ahead, in microseconds; see test_clock.c. */
	pg_atomic_uint64 clock_ahead;
	pg_atomic_uint32 clock_changes; /* grows with each call of test_clock() */

	/*
	 * Grows with each commit of drain_worker() and undrain_worker(). 0: none since the server
	 * started, so all sessions are younger than any drain.
	 */
	pg_atomic_uint32 drains;

	/* For jobs/workflows/dependency.c. */
	pg_atomic_uint32 watches;         /* grows when others begin to name the jobs of a queue */
	pg_atomic_uint32 prepared_checks; /* grows when the scheduler looks for COMMIT PREPARED */
	bool watched_without_slot;        /* a queue was watched while it had no slot */

	pg_atomic_uint64 last_hang; /* when the last commit that hung was over; 0: never */

	QueueWaits settings_waits; /* the sessions that also wait for queues that do not exist yet */
	WaitTimer executor_timer;  /* shared by idle executors */

	/*
	 * Positions of events, under JobqShared.event_lock. After a restart, the first one is greater
	 * than all positions from before.
	 */
	uint64 event_first;
	uint64 event_next;
	uint64 event_sent;           /* events before this position were sent to listeners */
	bool queues_overflowed;      /* a queue may have no slot, so the scheduler searches for those */
	bool executors_wanted;       /* a job became ready when no executor was free */
	int stopping;                /* number of transactions that keep executors from starting */
	TimestampTz executor_pause;  /* no executor starts before this time */
	int executor_failures;       /* number of executors that failed in a row */
	TimestampTz last_daily_trim; /* only for trim_history.c; 0: not since the server started */
	TimestampTz last_executor_start; /* only for the launcher */
	int last_queue;     /* index of the queue slot whose jobs an executor has taken last */
	Oid bootstrap_owns; /* only for cache/owner_check.c, under JobqShared.lock */

	/*
	 * The snapshot of the last recount, under count_lock. The counters already contain the changes
	 * that it shows. It stays here after the recount, because a transaction that it shows may still
	 * have to apply its changes.
	 */
	LWLock count_lock;
	bool recounting;
	uint64 recount_id;
	uint64 recount_next_xid; /* full transaction id; the snapshot shows only smaller ones */
	TransactionId recount_xmin;
	TransactionId recount_xmax;
	int recount_nxids;
	TransactionId recount_xids[RECOUNT_MAX_XIDS];
} DbSlot;

/* How many claims of a job were rolled back in a row. */
typedef struct RollbackSlot
{
	Oid db_oid;
	int32 queue_id;
	int64 job_id; /* 0: the slot is free */
	int count;
} RollbackSlot;

/*
 * A process that runs handlers, or one that the postmaster is about to start.
 * JobqShared.executor_lock protects the slot.
 */
typedef struct ExecutorSlot
{
	Oid db_oid; /* InvalidOid: the slot is free */
	int pid;    /* 0: the process has not started yet */
	Oid role;   /* the role whose code it has run; InvalidOid: none yet */
	Latch *latch;
	int64 key;                /* identifies the leases of this process */
	pg_atomic_uint32 idle;    /* 1: sleeps, and can be woken for a job */
	bool leave;               /* the process must exit after the job that it runs */
	TimestampTz interrupt_at; /* if it must exit: when it interrupts that job */
	int32 queue_id;           /* the queue whose jobs it runs; 0: none */
	TimestampTz busy_since;   /* when it took these jobs */
	uint32 handler;           /* the number of the handler that runs; 0: none */
	int64 job_id;             /* the job that it runs, or runs next */
	bool cancel;              /* cancel() was called for that job */

	/* The latest progress that a handler has stored here. Its own transaction is still open. */
	int64 progress_job;
	int64 progress_token;
	char progress[EXECUTOR_PROGRESS_BYTES]; /* a jsonb value */
} ExecutorSlot;

typedef enum EventState
{
	EVENT_RESERVED, /* its transaction is committing */
	EVENT_PUBLIC,
	EVENT_VOID /* its transaction was rolled back, or took too long to commit */
} EventState;

/* An event in the buffer, which is a ring. Texts are cut to fit. */
typedef struct EventRecord
{
	uint64 place;    /* how many events of the server came before it */
	uint64 position; /* its number among the events of its database */
	TimestampTz at;
	int64 job_id;   /* 0: none */
	int64 delay;    /* microseconds; -1: none */
	int64 duration; /* of the attempt, in microseconds; -1: none */
	int64 count;    /* -1: none */
	Oid db_oid;     /* InvalidOid: the record was never used */
	int32 queue_id;
	int32 slot;    /* index of the queue's slot; -1: none */
	int32 attempt; /* -1: none */
	int32 max_attempts;
	uint8 kind;
	uint8 state;
	uint8 name_bytes; /* length of name; 0: no name. The same for the other texts */
	uint8 key_bytes;
	uint8 error_bytes;
	uint16 result_bytes; /* size of the result, which is a Jsonb; 0: none, or too large */
	char name[120];
	char key[127];
	union /* no event has both */
	{
		char error[192];
		char result[1024];
	};
} EventRecord;

/* The end of a lease whose row was locked when it was extended; see lease_extension.c. */
typedef struct LeaseExtension
{
	Oid db_oid;
	int32 queue_id;
	int64 token;
	TimestampTz until;
	TimestampTz free_from; /* when the slot is free, by the server's clock */
	bool late;             /* as Lease.extended_late */
} LeaseExtension;

/* The groups to which the commit of a backend is adding jobs; see group_joins.c. */
typedef struct JoinSlot
{
	Oid db_oid;
	TimestampTz since;            /* by the server's clock */
	pg_atomic_uint64 first_place; /* none of its places is smaller; PG_INT64_MAX: it has none yet */
	uint64 queues[JOIN_QUEUE_BITS / 64];
	uint64 groups[JOIN_GROUP_BITS / 64];
} JoinSlot;

/* A group whose lock a transaction has needed in vain. The times are by the server's clock. */
typedef struct WantedGroup
{
	uint64 hash;
	TransactionId owner; /* of the lock */
	TimestampTz since;
	TimestampTz until;
} WantedGroup;

/* Counts the commits that change settings; see settings_commits.c. Databases can share it. */
typedef struct SettingsCommits
{
	pg_atomic_uint64 begun;
	pg_atomic_uint64 ended;
} SettingsCommits;

/* What a worker has said in its latest call of report_worker(); see worker_reports.c. */
typedef struct WorkerReport
{
	Oid db_oid;
	Oid ext_oid;
	Oid role;
	TimestampTz free_from; /* by the server's clock: then the slot is free */
	TimestampTz heartbeat;
	int64 silent_after;  /* the worker is silent if it has sent no heartbeat for so long */
	TimestampTz started; /* by the server's clock; DT_NOBEGIN: not known */
	char name[JOBQ_MAX_NAME + 1];
	char library[64 + 1];       /* empty: not known */
	char version[VERSION_SIZE]; /* the same */
	int32 slots;                /* of all its queues; 0: not known */
	int nqueues;
	struct
	{
		int32 id;
		int32 slots;
	} queues[REPORT_QUEUES_MAX];
} WorkerReport;

/* A job that was completed, with the token of its lease. */
typedef struct DoneSlot
{
	Oid db_oid;
	int32 queue_id;
	int64 job_id;
	int64 token;
} DoneSlot;

typedef struct JobqShared
{
	LWLock lock;
	LWLock executor_lock;
	LWLock limit_lock;
	LWLock worker_lock;

	slock_t launcher_mutex;
	Latch *launcher_latch;
	Oid probed[LAUNCHER_PROBES]; /* databases in which a probe has looked for the extension */

	/* When the server was started or promoted, since no job can be taken before; 0: not known. */
	TimestampTz running_since;
	TimestampTz enabled_since; /* when the launcher has last begun to start schedulers */

	/* The database that needs an executor slot of another one, under executor_lock. */
	Oid executor_wanted_by;
	bool executor_wanted_first; /* it is for a queue that has no executor */

	bool worker_slots_full; /* a process of jobq waits for a background worker slot */

	bool dbs_overflowed; /* a database found no free slot, so the launcher frees unused ones */

	slock_t cursor_mutex;
	int32 free_cursor; /* first free cursor; -1: none */
	int nfree_cursors;

	/* Number of queue slots freed so far. When it changes, a queue without a slot can get one. */
	pg_atomic_uint32 slots_freed;
	bool slots_ran_out; /* a queue has found no free slot since the server has started */

	slock_t rollback_mutex;
	pg_atomic_uint32 nrollbacks; /* number of slots in use; if 0, there is nothing to search */
	RollbackSlot rollbacks[ROLLBACK_SLOTS];

	slock_t done_mutex[DONE_LOCKS];
	DoneSlot done[DONE_SLOTS];

	LWLock event_lock;
	uint64 event_next; /* number of events so far */

	/* Sessions that wait for the end of a job. The hash of the job's id selects the list. */
	WaitList job_waits[JOB_WAIT_SLOTS];

	WaitSets wait_sets; /* sessions that wait for a job of several queues */

	SettingsCommits settings_commits[SETTINGS_COMMIT_SLOTS]; /* by the oid of the database */

	slock_t wanted_mutex;
	WantedGroup wanted_groups[WANTED_GROUP_SLOTS];

	LWLock extension_lock;
	LeaseExtension extensions[LEASE_EXTENSION_SLOTS];

	TimestampTz started; /* when the server last started or restarted after a crash */
} JobqShared;

/* The commit of a backend, if it ends or has named jobs (hanging_commits.c). */
typedef struct RunningCommit
{
	pg_atomic_uint64 since;      /* 0: there is none */
	TimestampTz statement_start; /* by the server's clock */
	DbSlot *db;
} RunningCommit;

/* The ids of the jobs that a backend is about to insert (ids_and_tokens.c). */
typedef struct NewJobs
{
	pg_atomic_uint64 first;
	pg_atomic_uint64 end; /* after the last one; 0: there are none */
	DbSlot *db;
} NewJobs;

extern JobqShared *jobq_shared; /* NULL if the library was not preloaded */
extern DbSlot *jobq_dbs;
extern QueueSlot *jobq_queues;
extern ClaimCursor *jobq_cursors;
extern EventRecord *jobq_event_ring;    /* has jobq.event_buffer records */
extern pg_atomic_uint64 *jobq_sessions; /* liveness key of each backend; 0: none */
extern ExecutorSlot *jobq_executors;
extern JoinSlot *jobq_joins;                    /* one for each backend */
extern pg_atomic_uint64 *jobq_joins_used;       /* has a bit for each JoinSlot that is in use */
extern WorkerReport *jobq_workers;              /* has jobq.max_workers slots, under worker_lock */
extern pg_atomic_uint32 *jobq_settings_commits; /* a transaction id for each backend, or 0 */
extern RunningCommit *jobq_running_commits;     /* one for each backend */
extern NewJobs *jobq_new_jobs;                  /* one for each backend */

#define JOINS_USED_WORDS ((MaxBackends + 63) / 64)

extern void shmem_init(void);

extern DbSlot *shmem_db(Oid db_oid, Oid ext_oid);
extern DbSlot *shmem_db_find(Oid db_oid);
extern void shmem_db_free(Oid db_oid);
extern QueueSlot *shmem_queue_find(Oid db_oid, Oid ext_oid, int32 queue_id);
extern QueueSlot *shmem_queue(Oid db_oid, Oid ext_oid, int32 queue_id);
extern int shmem_queue_ids(Oid db_oid, int32 *ids);
extern void shmem_queue_free(Oid db_oid, int32 queue_id);
extern int32 shmem_cursor_alloc(QueueSlot *slot);

extern bool shmem_recount_sees(DbSlot *db, FullTransactionId full);
extern void shmem_set_replanned(DbSlot *db, TimestampTz at);
extern void shmem_wake_scheduler(DbSlot *db);
extern void shmem_tell_scheduler(DbSlot *db, TaskId task, TimestampTz when);
extern void shmem_wake_launcher(void);

extern void shmem_done_remember(Oid db_oid, int32 queue_id, int64 job_id, int64 token);
extern bool shmem_done_known(Oid db_oid, int64 job_id, int64 token, int32 *queue_id);
extern void shmem_rollback_add(Oid db_oid, int32 queue_id, int64 job_id, DbSlot *db);
extern void shmem_rollback_clear(Oid db_oid, int64 job_id, int at_most);
extern int shmem_rollback_count(Oid db_oid, int64 job_id);
extern int64 shmem_rollback_next(Oid db_oid, int at_least, int *position, int32 *queue_id);

/*
 * Notes that a task has something to do at a time. The caller holds db->mutex. If the result is
 * true, the caller must then call shmem_wake_scheduler().
 */
static inline bool
shmem_note_task(DbSlot *db, TaskId task, TimestampTz when)
{
	TaskTime *t = &db->tasks[task];
	/* A scheduler that runs already knows of a task that is due now. */
	bool wake = when < t->next || (TIMESTAMP_IS_NOBEGIN(t->next) && db->scheduler_latch == NULL);

	t->announced = Min(t->announced, when);
	t->next = Min(t->next, when);
	return wake;
}

/* A job whose claim was rolled back this often in a row has crashed. */
#define ROLLBACK_LIMIT 3

#endif /* JOBQ_SHMEM_H */
