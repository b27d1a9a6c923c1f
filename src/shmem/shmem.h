/*-------------------------------------------------------------------------
 *
 * shmem.h
 *		The structures that jobq keeps in shared memory.
 *
 * Everything except GroupJoinSlot is a hint, which jobq can rebuild from the tables at any time. Losing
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

#define CURSOR_LOG_SIZE 64
#define CURSOR_MAX_OPEN_INTERVALS 32
#define ROLLBACK_SLOTS 16384
#define COMPLETION_SLOTS 16384
#define COMPLETION_LOCKS 64
#define MAX_CONCURRENT_PROBES 2
#define RECOUNT_MAX_XIDS 4096
#define ALERT_BUCKETS 16
#define JOB_WAIT_SLOTS 64
#define LEASE_EXTENSION_SLOTS 16384
#define JOIN_QUEUE_BITS 256
#define JOIN_GROUP_BITS 8192
#define GROUP_LOCK_REQUEST_SLOTS 1024
#define SETTINGS_COMMIT_SLOTS 64
#define EXECUTOR_PROGRESS_BYTES 1024
/* Bucket i of the metrics counts times of up to 4^i ms. The last one also counts longer times. */
#define METRIC_BUCKETS 15
#define HISTOGRAM_BUCKETS (8 * METRIC_BUCKETS) /* see histogram.h */
#define MAX_QUEUES_PER_REPORT 128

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
	bool exhausted;     /* a scan that began at exhausted_gen left no ticket */
	bool contended;     /* claims have overlapped, and the lane has not been empty since */
	bool max_seq_known; /* highest also covers the tickets that are older than the cursor */
	uint64 exhausted_gen;
	uint64 nscans;      /* number of scans that have ended */
	int64 max_seq;      /* the highest sequence number that was announced */
	uint64 generation;  /* number of announcements so far */
	int64 start_seq;    /* claims scan from this sequence number on */
	int64 seqs_per_job; /* sequence numbers per job taken, in the latest claim; 0: not known */
	uint64 next_interval_id;
	int nopen;
	CursorInterval open_intervals[CURSOR_MAX_OPEN_INTERVALS]; /* added in the order of lo */
	struct
	{
		int64 lo;
		int64 hi;
	} publish_log
		[CURSOR_LOG_SIZE]; /* the latest announcements; number gen is in log[gen % CURSOR_LOG_SIZE] */
} ClaimCursor;

typedef struct LatencyHistogram
{
	int64 buckets[HISTOGRAM_BUCKETS];
	int64 count;
	int64 sum_usecs; /* microseconds */
} LatencyHistogram;

/*
 * What a queue has done in the last minutes and hours. Each sample has the totals of the queue just
 * before its first commit in a minute or hour; see queue_flow.h.
 */
#define FLOW_MINUTES 60
#define FLOW_HOURS 48

typedef enum FlowMetric
{
	FLOW_ENQUEUED,
	FLOW_COMPLETED,
	FLOW_FAILED,
	FLOW_DEAD,
	FLOW_EXPIRED_LEASES,
	FLOW_READY, /* no total, but the number of ready jobs */
	NUM_FLOW_METRICS
} FlowMetric;

/* The median and the 95th percentile of each kind of time, in seconds. -1: there was no time. */
typedef struct FlowPercentiles
{
	float4 p50[NUM_LATENCY_KINDS];
	float4 p95[NUM_LATENCY_KINDS];
} FlowPercentiles;

typedef struct FlowSample
{
	int64 period;                    /* of the minute or hour, counted from time 0; 0: none */
	uint32 values[NUM_FLOW_METRICS]; /* only their differences count, so they may overflow */
	FlowPercentiles percentiles;     /* set when the next sample is stored */
} FlowSample;

/* The samples of the minutes, or those of the hours. */
typedef struct FlowSeries
{
	int64 latest_period; /* number of the latest sample; 0: none */
	uint32 baseline_buckets[NUM_LATENCY_KINDS]
						   [HISTOGRAM_BUCKETS]; /* the histograms when it was stored */
	FlowSample samples[FLOW_MINUTES];           /* that of number n is at n % FLOW_MINUTES */
} FlowSeries;

#define VERSION_SIZE (64 + 1)
#define MAX_QUEUE_VERSIONS 8

/* A period in which a queue's workers reported an application version; see queue_versions.c. */
typedef struct QueueVersion
{
	TimestampTz first_seen;
	TimestampTz last_seen;
	bool is_deploy; /* false if the version may have been running before first_seen */
	char name[VERSION_SIZE];
} QueueVersion;

typedef struct QueueVersionHistory
{
	int nentries;
	QueueVersion entries[MAX_QUEUE_VERSIONS]; /* ordered by first_seen */
} QueueVersionHistory;

/* Up to when starts have used a rate. */
typedef struct RateWatermark
{
	TimestampTz used_until;
	double reach; /* until is wrong if it is further ahead than this cost can move it */
} RateWatermark;

/* How far starts have used a rate, and what jobq_internal.queue_rate says about that. */
typedef struct RateUsage
{
	RateWatermark current;   /* each start moves it by the cost of the job */
	RateWatermark persisted; /* a committed row has at least this time; until 0: not known */
	bool has_new_rows;       /* the scheduler must replace the rows by a single one */
	bool debt_cleared;       /* the rows have a debt that resume_queue() has cleared */
} RateUsage;

typedef struct QueueSlot
{
	slock_t mutex;
	Oid db_oid; /* InvalidOid: the slot is free */
	Oid ext_oid;
	int32 queue_id;

	/* Claim cursors, under cursor_lock. */
	LWLock cursor_lock;
	int ncursors;                       /* number of cursors of the queue */
	int32 lane_head[NUM_LANES];         /* index of the cursor with the lowest priority; -1: none */
	bool lane_covered[NUM_LANES];       /* every priority that has tickets has a cursor */
	uint32 lane_inval_count[NUM_LANES]; /* how often lane_known became false */
	pg_atomic_uint32 lane_rotation; /* number of the next claim, which decides the order of lanes */

	pg_atomic_uint64 nclaims;            /* claims so far */
	pg_atomic_uint64 claim_buffer_reads; /* pages that those claims read */

	QueueWaiters waiters; /* the sessions that wait for a job of this queue */

	/*
	 * How many executors may run jobs of this queue at a time. 0 if the queue has no handler or is
	 * paused, or if the handlers of the database are stopped.
	 */
	pg_atomic_uint32 max_executors;

	/* When a handler was last interrupted for another queue, under executor_lock; 0: never. */
	TimestampTz preempted_at;

	/*
	 * A commit that enqueued jobs must not overlap with a drop of the queue. The commit first
	 * increments committing, then checks dropping. The drop first sets dropping, then waits until
	 * committing is 0.
	 */
	pg_atomic_uint32 num_enqueue_commits;
	pg_atomic_uint32 drop_in_progress;

	/*
	 * watched shows whether other jobs may depend on jobs of this queue. ending counts the commits
	 * that end jobs of this queue and rely on no other transaction naming them.
	 * jobs/workflows/dependency.c explains the protocol.
	 */
	pg_atomic_uint32 watch_state;
	pg_atomic_uint32 num_finish_commits;

	/* Whether live jobs of the queue may have step rows (QueueStepUsage, jobs/workflows/step.c). */
	pg_atomic_uint32 step_state;

	/* Counters and times, under mutex. */
	bool counts_exact; /* the gauges in counts agree with the tables */
	int64 counts[NUM_COUNTERS];
	uint64 last_recount_id; /* DbSlot.recount_id of the recount that set the gauges */
	LatencyHistogram histograms[NUM_LATENCY_KINDS];
	TimestampTz next_sample_at; /* the commits from this time on begin a new sample */
	FlowSeries flow_by_minute;
	FlowSeries flow_by_hour;
	int64 recount_deltas[NUM_GAUGES]; /* changes that the running recount does not see */
	TimestampTz next_due_at;    /* when the next delayed ticket is due; DT_NOBEGIN: not known */
	TimestampTz delayed_cursor; /* no ticket is due before it, unless delayed_low is earlier */
	TimestampTz earliest_new_due_at; /* earliest ticket added since the scheduler last looked */
	TimestampTz last_claim_at;       /* when a worker last asked for jobs; 0: not since the start */
	TimestampTz rate_limited_until;  /* until when the rates were last found without room */
	TimestampTz
		repeated_failure_at; /* see xact_record_repeated_failure(); 0: none since the start */
	int64 retrying_job_id;   /* the job that has failed then */
	bool notify_requested;   /* the scheduler must send a NOTIFY */

	/* Under mutex; see log_dead_jobs.c. */
	int64 num_dead_to_log;
	int64 last_dead_job_id; /* the last of them */

	/* The alert for too many dead letters, under mutex; see dead_alert.c. */
	bool alert_active;         /* an alert is active: the queue has reached the threshold */
	bool alert_requested;      /* the scheduler must raise the alert */
	int64 alert_dead_count;    /* number of dead letters when the alert began */
	int64 alert_bucket_usecs;  /* length of a bucket of alert_deaths, in microseconds */
	int64 alert_newest_bucket; /* number of the newest bucket, counted from time 0 */
	int64 alert_buckets[ALERT_BUCKETS];

	/* Jobs that open transactions have taken, or may still take; under mutex. */
	int64 num_reserved_jobs;

	/* The use of the rates, under JobqShared.limit_lock. See jobs/claims/rate.c. */
	RateUsage rates[NUM_RATES];
	bool rates_loaded; /* they contain the starts before the last start of the server */

	/* Whom the end of a job wakes. Copied from the settings by each session that reads them. */
	bool concurrency_limited; /* the jobs of the queue may count for a limit of concurrency */
	uint64 limit_name_hash;   /* hash of the limit's name, if queues share it; else 0 */

	/* Position of the queue's newest event that the buffer has overwritten, under event_lock. */
	uint64 last_evicted_event;

	QueueVersionHistory versions; /* under JobqShared.worker_lock */
} QueueSlot;

/* Numbers that this server has reserved in the database and can now assign without a lookup. */
typedef struct SequenceBlock
{
	int64 next;
	int64 limit; /* the first number after the block */
} SequenceBlock;

/*
 * The tasks of the scheduler, in the order in which it runs them if several are due. Each has a
 * constant of the same name in maintenance/.
 */
typedef enum TaskId
{
	TASK_PROMOTE_DUE_JOBS,
	TASK_FIRE_SCHEDULES,
	TASK_RECLAIM_EXPIRED_LEASES,
	TASK_EXPIRE_JOBS,
	TASK_RECLAIM_ORPHANED_LEASES,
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
	TASK_LOG_DEAD_JOBS,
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
typedef struct TaskSchedule
{
	TimestampTz next_run_at;      /* when the task runs next */
	TimestampTz requested_run_at; /* earliest time announced to the scheduler since the last run */
} TaskSchedule;

typedef struct DbSlot
{
	slock_t mutex;
	Oid db_oid;  /* InvalidOid: the slot is free */
	Oid ext_oid; /* oid of the extension, which changes when it is dropped and created again */

	/* The scheduler and what it has to do, under mutex. */
	SequenceBlock id_block;
	SequenceBlock token_block;
	int64 last_safe_block;  /* blocks of ids up to this one need no flush of the WAL */
	int64 token_generation; /* of the tokens; 0: not known yet */
	Latch *scheduler_latch; /* NULL: no scheduler runs, or it is about to exit */
	int scheduler_pid;
	bool scheduler_requested;  /* the launcher must start a scheduler */
	uint32 num_start_requests; /* counts how often a scheduler was asked for while none ran */
	TimestampTz scheduler_restart_at; /* when the launcher must start an idle scheduler again */
	bool yield_requested; /* the scheduler must exit soon, because its worker slot is needed */
	TimestampTz scheduler_started_at;
	int scheduler_failures;    /* number of schedulers that failed in a row */
	bool start_failure_logged; /* the last scheduler could not run, and has logged why */
	TaskSchedule tasks[NUM_TASKS];
	TimestampTz lease_cursor;   /* no lease ends before it, unless a commit has announced one */
	TimestampTz expiry_cursor;  /* the same of jobs that expire */
	uint64 activity_count;      /* grows with commits; while it does not, no rescan is needed */
	uint64 activity_at_rescan;  /* value of activity when the last rescan began */
	TimestampTz next_rescan_at; /* the earliest time for it */
	TimestampTz totals_since;
	TimestampTz adopted_at;   /* when the extension was created or adopted; 0: before the start */
	TimestampTz replanned_at; /* see shmem_set_replan_time() */
	TimestampTz last_corruption_at; /* when a call last failed because of damaged rows; 0: never */

	pg_atomic_uint64 disk_full_at;   /* set by liveness_record_disk_full(); 0: never */
	pg_atomic_uint64 num_multixacts; /* locks on leases and jobs that another transaction shared */

	/* How far the clock of a test database is ahead, in microseconds; see test_clock.c. */
	pg_atomic_uint64 clock_offset_usecs;
	pg_atomic_uint32 clock_generation; /* grows with each call of test_clock() */

	/*
	 * Grows with each commit of drain_worker() and undrain_worker(). 0: none since the server
	 * started, so all sessions are younger than any drain.
	 */
	pg_atomic_uint32 drain_generation;

	/* For jobs/workflows/dependency.c. */
	pg_atomic_uint32 watch_generation;    /* grows when others begin to name the jobs of a queue */
	pg_atomic_uint32 num_prepared_checks; /* grows when the scheduler looks for COMMIT PREPARED */
	bool watched_without_slot;            /* a queue was watched while it had no slot */

	pg_atomic_uint64 last_hung_commit_at; /* when the last commit that hung was over; 0: never */

	QueueWaiters
		new_queue_waiters;    /* the sessions that also wait for queues that do not exist yet */
	WaitTimer executor_timer; /* shared by idle executors */

	/*
	 * Positions of events, under JobqShared.event_lock. After a restart, the first one is greater
	 * than all positions from before.
	 */
	uint64 first_event_pos;
	uint64 next_event_pos;
	uint64 unsent_event_pos;     /* events before this position were sent to listeners */
	bool queues_overflowed;      /* a queue may have no slot, so the scheduler searches for those */
	bool executors_needed;       /* a job became ready when no executor was free */
	int executor_start_blockers; /* number of transactions that keep executors from starting */
	TimestampTz executor_backoff_until; /* no executor starts before this time */
	int executor_failures;              /* number of executors that failed in a row */
	TimestampTz last_daily_trim;     /* only for trim_history.c; 0: not since the server started */
	TimestampTz last_executor_start; /* only for the launcher */
	int last_served_queue;      /* index of the queue slot whose jobs an executor has taken last */
	Oid owner_verified_ext_oid; /* only for cache/owner_check.c, under JobqShared.lock */

	/*
	 * The snapshot of the last recount, under count_lock. The counters already contain the changes
	 * that it shows. It stays here after the recount, because a transaction that it shows may still
	 * have to apply its changes.
	 */
	LWLock count_lock;
	bool recount_in_progress;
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
	int64 liveness_key;       /* identifies the leases of this process */
	pg_atomic_uint32 idle;    /* 1: sleeps, and can be woken for a job */
	bool exit_requested;      /* the process must exit after the job that it runs */
	TimestampTz interrupt_at; /* if it must exit: when it interrupts that job */
	int32 queue_id;           /* the queue whose jobs it runs; 0: none */
	TimestampTz busy_since;   /* when it took these jobs */
	uint32 handler_id;        /* the number of the handler that runs; 0: none */
	int64 job_id;             /* the job that it runs, or runs next */
	bool cancel_requested;    /* cancel() was called for that job */

	/* The latest progress that a handler has stored here. Its own transaction is still open. */
	int64 progress_job_id;
	int64 progress_token;
	char progress[EXECUTOR_PROGRESS_BYTES]; /* a jsonb value */
} ExecutorSlot;

typedef enum EventState
{
	EVENT_RESERVED, /* its transaction is committing */
	EVENT_PUBLISHED,
	EVENT_DISCARDED /* its transaction was rolled back, or took too long to commit */
} EventState;

/* An event in the buffer, which is a ring. Texts are cut to fit. */
typedef struct EventRecord
{
	uint64 global_seq; /* how many events of the server came before it */
	uint64 position;   /* its number among the events of its database */
	TimestampTz at;
	int64 job_id;         /* 0: none */
	int64 delay_usecs;    /* microseconds; -1: none */
	int64 duration_usecs; /* of the attempt, in microseconds; -1: none */
	int64 count;          /* -1: none */
	Oid db_oid;           /* InvalidOid: the record was never used */
	int32 queue_id;
	int32 queue_slot_index; /* index of the queue's slot; -1: none */
	int32 attempt;          /* -1: none */
	int32 max_attempts;
	uint8 kind;
	uint8 state;
	uint8 name_bytes; /* length of name; 0: no name. The same for the other texts */
	uint8 group_key_bytes;
	uint8 error_bytes;
	uint16 result_bytes; /* size of the result, which is a Jsonb; 0: none, or too large */
	char name[120];
	char group_key[127];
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
	TimestampTz expires_at;
	TimestampTz reusable_at; /* when the slot is free, by the server's clock */
	bool extended_late;      /* as Lease.extended_late */
} LeaseExtension;

/* The groups to which the commit of a backend is adding jobs; see group_joins.c. */
typedef struct GroupJoinSlot
{
	Oid db_oid;
	TimestampTz started_at;   /* by the server's clock */
	pg_atomic_uint64 min_seq; /* none of its places is smaller; PG_INT64_MAX: it has none yet */
	uint64 queue_filter[JOIN_QUEUE_BITS / 64];
	uint64 group_filter[JOIN_GROUP_BITS / 64];
} GroupJoinSlot;

/* A group whose lock a transaction has needed in vain. The times are by the server's clock. */
typedef struct GroupLockRequest
{
	uint64 group_hash;
	TransactionId holder_xid; /* of the lock */
	TimestampTz blocked_since;
	TimestampTz expires_at;
} GroupLockRequest;

/* Counts the commits that change settings; see settings_commits.c. Databases can share it. */
typedef struct SettingsCommitCounters
{
	pg_atomic_uint64 nstarted;
	pg_atomic_uint64 nfinished;
} SettingsCommitCounters;

/* What a worker has said in its latest call of report_worker(); see worker_reports.c. */
typedef struct WorkerReport
{
	Oid db_oid;
	Oid ext_oid;
	Oid role;
	TimestampTz reusable_at; /* by the server's clock: then the slot is free */
	TimestampTz last_heartbeat_at;
	int64
		heartbeat_timeout_usecs; /* the worker is silent if it has sent no heartbeat for so long */
	TimestampTz started_at;      /* by the server's clock; DT_NOBEGIN: not known */
	char name[JOBQ_MAX_NAME + 1];
	char library[64 + 1];       /* empty: not known */
	char version[VERSION_SIZE]; /* the same */
	int32 slots;                /* of all its queues; 0: not known */
	int nqueues;
	struct
	{
		int32 id;
		int32 slots;
	} queues[MAX_QUEUES_PER_REPORT];
} WorkerReport;

/* A job that was completed, with the token of its lease. */
typedef struct RecentCompletion
{
	Oid db_oid;
	int32 queue_id;
	int64 job_id;
	int64 token;
} RecentCompletion;

typedef struct JobqShared
{
	LWLock lock;
	LWLock executor_lock;
	LWLock limit_lock;
	LWLock worker_lock;

	slock_t launcher_mutex;
	Latch *launcher_latch;
	Oid probed_dbs
		[MAX_CONCURRENT_PROBES]; /* databases in which a probe has looked for the extension */

	/* When the server was started or promoted, since no job can be taken before; 0: not known. */
	TimestampTz running_since;
	TimestampTz enabled_since; /* when the launcher has last begun to start schedulers */

	/* The database that needs an executor slot of another one, under executor_lock. */
	Oid executor_requester_db;
	bool requester_is_starved; /* it is for a queue that has no executor */

	bool worker_slots_full; /* a process of jobq waits for a background worker slot */

	bool dbs_overflowed; /* a database found no free slot, so the launcher frees unused ones */

	slock_t cursor_mutex;
	int32 cursor_freelist; /* first free cursor; -1: none */
	int nfree_cursors;

	/* Number of queue slots freed so far. When it changes, a queue without a slot can get one. */
	pg_atomic_uint32 num_slots_freed;
	bool queue_slots_exhausted; /* a queue has found no free slot since the server has started */

	slock_t rollback_mutex;
	pg_atomic_uint32 nrollbacks; /* number of slots in use; if 0, there is nothing to search */
	RollbackSlot rollbacks[ROLLBACK_SLOTS];

	slock_t completion_mutex[COMPLETION_LOCKS];
	RecentCompletion recent_completions[COMPLETION_SLOTS];

	LWLock event_lock;
	uint64 next_event_seq; /* number of events so far */

	/* Sessions that wait for the end of a job. The hash of the job's id selects the list. */
	WaitList job_wait_lists[JOB_WAIT_SLOTS];

	WaitSetPool wait_sets; /* sessions that wait for a job of several queues */

	SettingsCommitCounters settings_commits[SETTINGS_COMMIT_SLOTS]; /* by the oid of the database */

	slock_t lock_request_mutex;
	GroupLockRequest group_lock_requests[GROUP_LOCK_REQUEST_SLOTS];

	LWLock lease_extension_lock;
	LeaseExtension lease_extensions[LEASE_EXTENSION_SLOTS];

	TimestampTz started_at; /* when the server last started or restarted after a crash */
} JobqShared;

/* The commit of a backend, if it ends or has named jobs (hanging_commits.c). */
typedef struct RunningCommit
{
	pg_atomic_uint64 started_at; /* 0: there is none */
	TimestampTz statement_start; /* by the server's clock */
	DbSlot *db;
} RunningCommit;

/* The ids of the jobs that a backend is about to insert (ids_and_tokens.c). */
typedef struct InflightJobIds
{
	pg_atomic_uint64 first_id;
	pg_atomic_uint64 end_id; /* after the last one; 0: there are none */
	DbSlot *db;
} InflightJobIds;

extern JobqShared *jobq_shared; /* NULL if the library was not preloaded */
extern DbSlot *jobq_dbs;
extern QueueSlot *jobq_queues;
extern ClaimCursor *jobq_cursors;
extern EventRecord *jobq_event_ring;        /* has jobq.event_buffer records */
extern pg_atomic_uint64 *jobq_session_keys; /* liveness key of each backend; 0: none */
extern ExecutorSlot *jobq_executors;
extern GroupJoinSlot *jobq_join_slots; /* one for each backend */
extern pg_atomic_uint64
	*jobq_join_slot_bitmap;               /* has a bit for each GroupJoinSlot that is in use */
extern WorkerReport *jobq_worker_reports; /* has jobq.max_workers slots, under worker_lock */
extern pg_atomic_uint32 *jobq_settings_commits; /* a transaction id for each backend, or 0 */
extern RunningCommit *jobq_running_commits;     /* one for each backend */
extern InflightJobIds *jobq_inflight_ids;       /* one for each backend */

#define JOIN_BITMAP_WORDS ((MaxBackends + 63) / 64)

extern void shmem_init(void);

extern DbSlot *shmem_get_db_slot(Oid db_oid, Oid ext_oid);
extern DbSlot *shmem_db_find(Oid db_oid);
extern void shmem_db_free(Oid db_oid);
extern QueueSlot *shmem_queue_find(Oid db_oid, Oid ext_oid, int32 queue_id);
extern QueueSlot *shmem_get_queue_slot(Oid db_oid, Oid ext_oid, int32 queue_id);
extern int shmem_queue_ids(Oid db_oid, int32 *ids);
extern void shmem_queue_free(Oid db_oid, int32 queue_id);
extern int32 shmem_cursor_alloc(QueueSlot *slot);

extern bool shmem_xid_visible_to_recount(DbSlot *db, FullTransactionId fxid);
extern void shmem_set_replan_time(DbSlot *db, TimestampTz at);
extern void shmem_wake_scheduler(DbSlot *db);
extern void shmem_request_task(DbSlot *db, TaskId task, TimestampTz run_at);
extern void shmem_wake_launcher(void);

extern void shmem_completion_record(Oid db_oid, int32 queue_id, int64 job_id, int64 token);
extern bool shmem_completion_lookup(Oid db_oid, int64 job_id, int64 token, int32 *queue_id);
extern void shmem_rollback_increment(Oid db_oid, int32 queue_id, int64 job_id, DbSlot *db);
extern void shmem_rollback_clear(Oid db_oid, int64 job_id, int max_count);
extern int shmem_rollback_count(Oid db_oid, int64 job_id);
extern int64 shmem_rollback_next(Oid db_oid, int min_count, int *position, int32 *queue_id);

/*
 * Notes that a task has something to do at a time. The caller holds db->mutex. If the result is
 * true, the caller must then call shmem_wake_scheduler().
 */
static inline bool
shmem_request_task_locked(DbSlot *db, TaskId task, TimestampTz run_at)
{
	TaskSchedule *t = &db->tasks[task];
	/* A scheduler that runs already knows of a task that is due now. */
	bool wake = run_at < t->next_run_at ||
				(TIMESTAMP_IS_NOBEGIN(t->next_run_at) && db->scheduler_latch == NULL);

	t->requested_run_at = Min(t->requested_run_at, run_at);
	t->next_run_at = Min(t->next_run_at, run_at);
	return wake;
}

/* A job whose claim was rolled back this often in a row has crashed. */
#define ROLLBACK_LIMIT 3

#endif /* JOBQ_SHMEM_H */
