/*-------------------------------------------------------------------------
 *
 * store.h
 *		The interface through which other layers read and write jobq's rows.
 *
 *-------------------------------------------------------------------------
 */
#ifndef JOBQ_STORE_H
#define JOBQ_STORE_H

#include "access/genam.h"
#include "access/htup_details.h"
#include "access/relscan.h"
#include "access/skey.h"
#include "access/tableam.h"
#include "executor/tuptable.h"
#include "utils/jsonb.h"
#include "utils/snapshot.h"

#include "base/compat.h"
#include "base/counters.h"
#include "base/limits.h"
#include "cache/installation.h"
#include "store/slot.h"

/* Column numbers. The extension script (src/sql) creates the columns in the same order. */
enum
{
	Anum_job_id = 1,
	Anum_job_created,
	Anum_job_queue_id,
	Anum_job_max_attempts,
	Anum_job_priority,
	Anum_job_timeout,
	Anum_job_expires,
	Anum_job_name,
	Anum_job_group_key,
	Anum_job_unique_key,
	Anum_job_payload,
	Anum_job_headers,
	Anum_job_outdated,
	Anum_job_cancel_requested,
	Anum_job_after_dead,
	Anum_job_run_at,
	Anum_job_enqueued_by,
	Anum_job_group_lease,
	Anum_job_batch,
	Anum_job_returned, /* only explain_job() reads this */
	Anum_job_crashes,
	Anum_job_free_attempts,
	Anum_job_replaces,
	Anum_job_cost,
	Anum_job_dependent,
	Anum_job_awaited,
	Anum_job_left_token,
	Anum_job_no_handler,
	Anum_job_was_dead,
	Natts_job = Anum_job_was_dead
};
enum
{
	Anum_dependency_job_id = 1,
	Anum_dependency_on_job,
	Anum_dependency_ended,
	Anum_dependency_since,
	Anum_dependency_queue_id,
	Natts_dependency = Anum_dependency_queue_id
};
enum
{
	Anum_unresolved_seq = 1,
	Anum_unresolved_job_id,
	Anum_unresolved_from_job,
	Anum_unresolved_cancels,
	Anum_unresolved_since,
	Natts_unresolved = Anum_unresolved_since
};
enum
{
	Anum_member_batch = 1,
	Anum_member_job_id,
	Anum_member_check_at,
	Anum_member_in_after,
	Anum_member_child,
	Anum_member_unknown,
	Anum_member_queue_id,
	Natts_member = Anum_member_queue_id
};
enum
{
	Anum_outcome_job_id = 1,
	Anum_outcome_ended,
	Anum_outcome_check_at,
	Anum_outcome_queue_id,
	Anum_outcome_state,
	Anum_outcome_enqueued_by,
	Anum_outcome_name,
	Anum_outcome_result,
	Anum_outcome_error,
	Anum_outcome_revived,
	Natts_outcome = Anum_outcome_revived
};
enum
{
	Anum_ready_seq = 1,
	Anum_ready_job_id,
	Anum_ready_queue_id,
	Anum_ready_attempt,
	Anum_ready_lane,
	Anum_ready_priority,
	Anum_ready_job_tid,
	Anum_ready_group_id,
	Anum_ready_from_group_seq,
	Anum_ready_since,
	Anum_ready_leases,
	Anum_ready_bytes,
	Natts_ready = Anum_ready_bytes
};
enum
{
	Anum_delayed_visible_at = 1,
	Anum_delayed_job_id,
	Anum_delayed_queue_id,
	Anum_delayed_attempt,
	Anum_delayed_priority,
	Anum_delayed_job_tid,
	Anum_delayed_group_id,
	Anum_delayed_from_group_seq,
	Anum_delayed_suspended,
	Anum_delayed_leases,
	Anum_delayed_recheck_xid,
	Anum_delayed_recheck_ms,
	Natts_delayed = Anum_delayed_recheck_ms
};
enum
{
	Anum_lease_token = 1,
	Anum_lease_started,
	Anum_lease_lease_until,
	Anum_lease_deadline,
	Anum_lease_cancel,
	Anum_lease_queue_id,
	Anum_lease_job_ids,
	Anum_lease_job_tids,
	Anum_lease_attempts,
	Anum_lease_worker,
	Anum_lease_group_id,
	Anum_lease_group_seqs,
	Anum_lease_draining,
	Anum_lease_lane,
	Anum_lease_session,
	Anum_lease_return_seq,
	Anum_lease_length,
	Anum_lease_drain_told,
	Anum_lease_extended_late,
	Anum_lease_crashes,
	Anum_lease_holder,
	Natts_lease = Anum_lease_holder
};
enum
{
	Anum_job_group_id = 1,
	Anum_job_group_queue_id,
	Anum_job_group_group_key,
	Natts_job_group = Anum_job_group_group_key
};
enum
{
	Anum_group_backlog_group_id = 1,
	Anum_group_backlog_group_seq,
	Anum_group_backlog_version,
	Anum_group_backlog_job_id,
	Anum_group_backlog_attempt,
	Anum_group_backlog_priority,
	Anum_group_backlog_job_tid,
	Anum_group_backlog_since,
	Anum_group_backlog_crashes,
	Anum_group_backlog_not_before,
	Anum_group_backlog_suspended,
	Anum_group_backlog_timeout,
	Natts_group_backlog = Anum_group_backlog_timeout
};
enum
{
	Anum_blocked_group_group_id = 1,
	Anum_blocked_group_queue_id,
	Anum_blocked_group_priority,
	Anum_blocked_group_reason,
	Anum_blocked_group_since,
	Anum_blocked_group_from_group_seq,
	Anum_blocked_group_dead_job,
	Anum_blocked_group_dead_group_seq,
	Natts_blocked_group = Anum_blocked_group_dead_group_seq
};
enum
{
	Anum_group_use_group_id = 1,
	Anum_group_use_version,
	Anum_group_use_started,
	Anum_group_use_ended,
	Anum_group_use_queue_id,
	Anum_group_use_parked,
	Anum_group_use_partial,
	Anum_group_use_heads,
	Natts_group_use = Anum_group_use_heads
};
enum
{
	Anum_group_setting_queue_id = 1,
	Anum_group_setting_group_key,
	Anum_group_setting_weight,
	Anum_group_setting_lease,
	Anum_group_setting_rate_limit,
	Anum_group_setting_rate_interval,
	Anum_group_setting_paused,
	Anum_group_setting_concurrency,
	Natts_group_setting = Anum_group_setting_concurrency
};
enum
{
	Anum_group_rate_queue_id = 1,
	Anum_group_rate_group_key,
	Anum_group_rate_next_at,
	Anum_group_rate_cost,
	Natts_group_rate = Anum_group_rate_cost
};
enum
{
	Anum_unique_window_queue_id = 1,
	Anum_unique_window_unique_key,
	Anum_unique_window_job_id,
	Anum_unique_window_until,
	Anum_unique_window_since,
	Natts_unique_window = Anum_unique_window_since
};
enum
{
	Anum_history_expiry_part = 1,
	Anum_history_expiry_expiry,
	Natts_history_expiry = Anum_history_expiry_expiry
};
enum
{
	Anum_lost_job_job_id = 1,
	Anum_lost_job_queue_id,
	Anum_lost_job_found,
	Natts_lost_job = Anum_lost_job_found
};
enum
{
	Anum_once_record_key = 1,
	Anum_once_record_created,
	Anum_once_record_expires,
	Anum_once_record_done,
	Anum_once_record_result
};
enum
{
	Anum_failure_job_id = 1,
	Anum_failure_at,
	Anum_failure_attempt,
	Anum_failure_error,
	Anum_failure_token,
	Anum_failure_started,
	Anum_failure_worker,
	Anum_failure_is_free,
	Anum_failure_queue_id,
	Anum_failure_retry_at,
	Natts_failure = Anum_failure_retry_at
};
enum
{
	Anum_step_job_id = 1,
	Anum_step_kind,
	Anum_step_name,
	Anum_step_token,
	Anum_step_at,
	Anum_step_until,
	Anum_step_outcome,
	Anum_step_value,
	Anum_step_bytes,
	Anum_step_wait,
	Anum_step_started,
	Anum_step_signal,
	Anum_step_unique_key,
	Anum_step_names,
	Anum_step_queue_id,
	Anum_step_attempt,
	Natts_step = Anum_step_attempt
};
enum
{
	Anum_dead_letter_id = 1,
	Anum_dead_letter_created,
	Anum_dead_letter_died,
	Anum_dead_letter_queue_id,
	Anum_dead_letter_attempt,
	Anum_dead_letter_max_attempts,
	Anum_dead_letter_priority,
	Anum_dead_letter_timeout,
	Anum_dead_letter_expires,
	Anum_dead_letter_reason,
	Anum_dead_letter_last_error,
	Anum_dead_letter_name,
	Anum_dead_letter_group_key,
	Anum_dead_letter_unique_key,
	Anum_dead_letter_payload,
	Anum_dead_letter_headers,
	Anum_dead_letter_failures,
	Anum_dead_letter_outdated,
	Anum_dead_letter_enqueued_by,
	Anum_dead_letter_token,
	Anum_dead_letter_started,
	Anum_dead_letter_worker,
	Anum_dead_letter_group_lease,
	Anum_dead_letter_batch,
	Anum_dead_letter_steps,
	Anum_dead_letter_crashes,
	Anum_dead_letter_free_attempts,
	Anum_dead_letter_cost,
	Anum_dead_letter_log,
	Anum_dead_letter_dependent,
	Anum_dead_letter_awaited,
	Anum_dead_letter_left_token,
	Natts_dead_letter = Anum_dead_letter_left_token
};
enum
{
	Anum_history_id = 1,
	Anum_history_token,
	Anum_history_created,
	Anum_history_started,
	Anum_history_finished,
	Anum_history_expiry,
	Anum_history_queue_id,
	Anum_history_attempt,
	Anum_history_max_attempts,
	Anum_history_priority,
	Anum_history_state,
	Anum_history_name,
	Anum_history_group_key,
	Anum_history_unique_key,
	Anum_history_worker,
	Anum_history_payload,
	Anum_history_headers,
	Anum_history_result,
	Anum_history_progress,
	Anum_history_failures,
	Anum_history_enqueued_by,
	Anum_history_batch,
	Anum_history_steps,
	Anum_history_crashes,
	Anum_history_cost,
	Anum_history_log,
	Anum_history_given_attempts,
	Anum_history_given_cost,
	Anum_history_timeout,
	Anum_history_group_lease,
	Anum_history_dependent,
	Natts_history = Anum_history_dependent
};

/* Index numbers, counted per table, in the order of table_names in installation.c. */
enum
{
	INDEX_JOB_PKEY = 0,
	INDEX_JOB_UNIQUE_KEY,
	INDEX_JOB_EXPIRES,
	INDEX_JOB_LEAVING,
	INDEX_READY_SCAN = 0,
	INDEX_READY_JOB,
	INDEX_DELAYED_DUE = 0,
	INDEX_DELAYED_JOB,
	INDEX_LEASE_PKEY = 0,
	INDEX_LEASE_UNTIL,
	INDEX_LEASE_HOLDER,
	INDEX_FAILURE_JOB = 0,
	INDEX_FAILURE_QUEUE,
	INDEX_STEP_PKEY = 0,
	INDEX_STEP_QUEUE,
	INDEX_DEAD_LETTER_PKEY = 0,
	INDEX_DEAD_LETTER_QUEUE_ID,
	INDEX_DEAD_LETTER_DIED,
	INDEX_DEAD_LETTER_ERROR,
	INDEX_DEAD_LETTER_KEY,
	INDEX_DEAD_LETTER_OPEN,
	INDEX_DEAD_LETTER_SCHEDULE,
	INDEX_HISTORY_ID = 0,
	INDEX_HISTORY_QUEUE,
	INDEX_HISTORY_FAILED,
	INDEX_QUEUE_PKEY = 0,
	INDEX_QUEUE_NAME,
	INDEX_JOB_GROUP_PKEY = 0,
	INDEX_JOB_GROUP_KEY,
	INDEX_GROUP_BACKLOG_ORDER = 0,
	INDEX_GROUP_BACKLOG_JOB,
	INDEX_BLOCKED_GROUP_PKEY = 0,
	INDEX_BLOCKED_GROUP_SINCE,
	INDEX_GROUP_USE_VERSION = 0,
	INDEX_GROUP_SETTING_PKEY = 0,
	INDEX_GROUP_RATE_KEY = 0,
	INDEX_COOL_DOWN_KEY = 0,
	INDEX_UNIQUE_WINDOW_PKEY = 0,
	INDEX_UNIQUE_WINDOW_UNTIL,
	INDEX_ONCE_RECORD_PKEY = 0,
	INDEX_DEPENDENCY_PKEY = 0,
	INDEX_DEPENDENCY_ON,
	INDEX_DEPENDENCY_QUEUE,
	INDEX_DEPENDENCY_FAILED,
	INDEX_UNRESOLVED_SEQ = 0,
	INDEX_MEMBER_PKEY = 0,
	INDEX_MEMBER_JOB,
	INDEX_OUTCOME_JOB = 0,
	INDEX_OUTCOME_CHECK_AT,
	INDEX_OUTCOME_BAD_RUN
};

/*
 * How a job ended. The history and the dependencies store a letter for it, which only the files of
 * store/ know.
 */
typedef enum JobOutcome
{
	OUTCOME_NONE, /* the job has not ended, or nothing is known of it any more */
	OUTCOME_COMPLETED,
	OUTCOME_CANCELLED,
	OUTCOME_EXPIRED,
	OUTCOME_DEAD,
	OUTCOME_DELETED
} JobOutcome;

/* What happens to a dependent if its dependency ends without completing: job.after_dead. */
typedef enum AfterDeadPolicy
{
	AFTER_DEAD_NONE = 0, /* the job never had dependencies */
	AFTER_DEAD_WAIT = 'w',
	AFTER_DEAD_CANCEL = 'c',
	AFTER_DEAD_RUN = 'r'
} AfterDeadPolicy;

/*
 * The most rows that store_insert() takes at a time. Bulk paths reuse so many slots, because a slot
 * for each row of a large call costs a third of its time in the resource owner.
 */
#define STORE_BATCH_SIZE 64

/* An open table, allocated in the memory context in which it was opened. */
typedef struct StoreTable
{
	JobqTable table_id;
	Relation rel;
	BlockNumber nblocks;       /* size of the table when store_job_fetch() last asked for it */
	LOCKMODE release_lockmode; /* the lock that store_close() releases; NoLock: keep all locks */
	TimestampTz
		recorded_expiry; /* of a history table: jobq_internal.history_expiry has this time for it */
	int nindexes;
	int deferred_index; /* the index that store_insert() leaves out; -1: none */
	Relation indexes[MAX_INDEXES];
	TupleTableSlot *insert_slots[STORE_BATCH_SIZE];
	TupleTableSlot *read_slot; /* shared by the index scans of this table */
	struct StoreExecutorState
		*exec_state; /* not NULL if the table has indexes that are not jobq's own */
} StoreTable;

/* An index scan. Each step overwrites the slot. */
typedef struct StoreScan
{
	IndexScanDesc desc;
	TupleTableSlot *slot;
	StoreTable *table;
	Snapshot filter_snapshot; /* the snapshot, if the server does not apply it; see store_scan.c */
} StoreScan;

/* A scan of a whole table. */
typedef struct StoreFullScan StoreFullScan;

/* store.c */
extern StoreTable *store_open(JobqTable table_id);
extern StoreTable *store_ensure_open(StoreTable **t, JobqTable table_id);
extern void store_close(StoreTable *t);
extern TupleTableSlot *store_insert_slot(StoreTable *t, int n);
extern void store_init_insert_slots(StoreTable *t, int n);
extern TupleTableSlot *store_copy_to_insert_slot(StoreTable *t, TupleTableSlot *row, int natts);
extern void store_insert(StoreTable *t, TupleTableSlot **slots, int n);
extern bool store_insert_unique(StoreTable *t, int arbiter, TupleTableSlot *slot,
								bool (*validate)(void *arg, TupleTableSlot *slot), void *arg);
extern void store_insert_deferred_entry(StoreTable *t, TupleTableSlot *slot, ItemPointer tid);
extern TM_Result store_delete(StoreTable *t, ItemPointer tid, bool wait);
extern bool store_lock_latest(StoreTable *t, TupleTableSlot *slot, LockTupleMode mode);
extern bool store_delete_latest(StoreTable *t, TupleTableSlot *slot);
extern bool store_try_delete(StoreTable *t, ItemPointer tid, Snapshot snapshot);
extern TM_Result store_lock(StoreTable *t, ItemPointer tid, Snapshot snapshot, TupleTableSlot *slot,
							LockTupleMode mode, bool wait);
extern TM_Result store_update(StoreTable *t, ItemPointer tid, TupleTableSlot *slot);
extern Relation store_get_index(StoreTable *t, int n);

/* store_corruption.c */
JOBQ_NORETURN extern void store_report_corruption(const char *message);
JOBQ_NORETURN extern void store_report_corrupt_job(int64 id, const char *problem);
extern void store_record_lost_job(int32 queue_id, int64 job_id);

/* store_scan.c */
extern Snapshot store_get_snapshot(void);
extern void store_release_snapshot(Snapshot snapshot);
extern TupleTableSlot *store_create_slot(StoreTable *t);
extern void store_ensure_read_slot(StoreTable *t);
extern void store_init_queue_scan_keys(ScanKey keys, int32 queue_id, const text *key);
extern void store_scan_begin(StoreScan *scan, StoreTable *t, int index, Snapshot snapshot,
							 ScanKey keys, int nkeys);
extern void store_scan_by_id(StoreScan *scan, StoreTable *t, int index, Snapshot snapshot,
							 int64 id);
extern bool store_scan_next(StoreScan *scan);
extern bool store_scan_prev(StoreScan *scan);
extern bool store_entry_fetch(IndexScanDesc desc, Snapshot filter, TupleTableSlot *slot);
extern void store_scan_end(StoreScan *scan);
extern StoreFullScan *store_full_scan_begin(StoreTable *t, Snapshot snapshot);
extern bool store_full_scan_next(StoreFullScan *scan, TupleTableSlot *slot);
extern void store_full_scan_end(StoreFullScan *scan);
extern bool store_fetch_by_id(StoreTable *t, int index, Snapshot snapshot, int64 id,
							  TupleTableSlot *slot);
extern int64 store_highest_id(JobqTable table_id, int index);
extern bool store_fetch_by_tid(StoreTable *t, Snapshot snapshot, ItemPointer tid,
							   TupleTableSlot *slot);
extern bool store_job_fetch(StoreTable *job, Snapshot snapshot, int64 id, ItemPointer hint,
							TupleTableSlot *slot);

/* store_job.c */
extern void store_job_set_returned(StoreTable *t, TupleTableSlot *job, const text *returned,
								   bool no_handler, TimestampTz since);
extern void store_job_set_crashes(StoreTable *t, TupleTableSlot *job, int crashes,
								  int extra_free_attempts);
extern void store_job_set_flag(StoreTable *t, TupleTableSlot *job, int column);
extern void store_job_set_run_at(StoreTable *t, TupleTableSlot *job, TimestampTz run_at);
extern bool store_job_delete_leased(StoreTable *t, TupleTableSlot *job, int64 token);
extern void store_job_mark_left_lease(StoreTable *t, TupleTableSlot *job, int64 token);
extern void store_job_set_awaiting(StoreTable *t, TupleTableSlot *job, TimestampTz now);
extern int store_job_crash_count(StoreTable *t, Snapshot snapshot, int64 id, ItemPointer hint);

/* A walk over index entries, whether their rows are visible or not. */
typedef struct StoreEntryScan
{
	IndexScanDesc desc;
	TupleTableSlot *slot;
	Snapshot filter_snapshot; /* as in StoreScan */
	int nentries;             /* number of entries so far */
} StoreEntryScan;

/* store_entry_scan.c */
extern StoreTable *store_open_read(JobqTable table_id);
extern void store_slot_flatten(TupleTableSlot *slot);
extern bool store_slot_is_locked(TupleTableSlot *slot);
extern bool store_tuple_is_locked(StoreTable *t, Snapshot snapshot, ItemPointer tid);
extern void store_entry_scan_begin(StoreEntryScan *entry_scan, StoreTable *t, int index,
								   Snapshot snapshot, ScanKey keys, int nkeys);
extern bool store_entry_scan_next(StoreEntryScan *entry_scan, bool *visible);
extern bool store_entry_scan_prev(StoreEntryScan *entry_scan, bool *visible);
extern bool store_entry_xmin_committed(StoreEntryScan *entry_scan);
extern Datum store_entry_get_key(StoreEntryScan *entry_scan, int column);
extern void store_entry_scan_end(StoreEntryScan *entry_scan);

/*
 * A ticket of ready or delayed. A claim also returns the jobs that it took from the backlog of a
 * group in this form; only those have the fields from group_seq on.
 */
typedef struct Ticket
{
	ItemPointerData tid;
	int64 seq;              /* ready only */
	TimestampTz visible_at; /* delayed only */
	int64 job_id;           /* of a group's ticket: the id of the group */
	int32 queue_id;
	int32 attempt; /* number of attempts counted so far */
	int16 lane;
	int16 priority;
	ItemPointerData job_tid;  /* hint: where the job's row probably is */
	bool inserted_by_my_xact; /* the current transaction has inserted the ticket */
	bool joins_group;         /* delayed only: the job joins the backlog of its group when due */
	bool suspended; /* delayed only: the job is in suspend(), or if never due in await() */
	int16 bytes;    /* ready only: payload and headers of a new job have no more; 0: unknown */
	int64 group_id; /* the group of this ticket or job; 0: none */
	int64 from_group_seq; /* of a group's ticket: no waiting job has a smaller group_seq */
	TimestampTz since;    /* the job is ready since then; 0: since its creation */
	int64 leases;         /* of a parallel group: how many it has had, or have ended (receipt) */
	int32 crashes;        /* set by a claim if the job counts as a suspect of the worker, else 0 */

	/* Set only in a queue-wide recheck request that is being repeated; see group_recheck.c. */
	TransactionId recheck_xid; /* repeat until all older transactions have finished */
	int32 recheck_ms;          /* current delay between rechecks */

	int64 group_seq;
	int64 group_lease_usecs;       /* microseconds, if the group or the job sets it, else 0 */
	TimestampTz group_lease_start; /* the start that the group's rate counts; DT_NOBEGIN: none */
	int64 return_seq;              /* see group_turn_return_seq(); 0: a new seq */
	bool starts_lease;             /* the job is the first one of a lease */
} Ticket;

/* Returns true if a row of delayed is no ticket, but has the scheduler look at a group. */
static inline bool
ticket_is_recheck_request(const Ticket *ticket)
{
	return ticket->group_id > 0 && ticket->job_id != ticket->group_id;
}

/* Returns the counter that counts the job of a ticket. */
static inline JobqCounter
ticket_counter(JobqTable table_id, const Ticket *ticket)
{
	if (table_id == TABLE_READY)
		return COUNT_READY;
	if (ticket->suspended)
		return COUNT_SUSPENDED;
	return TIMESTAMP_IS_NOEND(ticket->visible_at) ? COUNT_PENDING : COUNT_DELAYED;
}

/* Returns the state of a job whose ticket is in delayed. */
static inline const char *
ticket_delayed_state(const Ticket *ticket)
{
	JobqCounter counter = ticket_counter(TABLE_DELAYED, ticket);

	if (counter == COUNT_SUSPENDED)
		return "suspended";
	return counter == COUNT_PENDING ? "pending" : "delayed";
}

/* Returns the time since which the job of a ticket has been ready. */
static inline TimestampTz
store_ready_since(const Ticket *ticket, TupleTableSlot *job)
{
	return ticket->since != 0 ? ticket->since
							  : (TimestampTz) DatumGetInt64(slot_value(job, Anum_job_created));
}

/* store_ticket.c */
extern void store_ready_fill(TupleTableSlot *slot, const Ticket *ticket);
extern void store_delayed_fill(TupleTableSlot *slot, const Ticket *ticket);
extern void store_ticket_read(JobqTable table_id, TupleTableSlot *slot, Ticket *ticket);
extern void store_ready_scan(StoreScan *scan, StoreTable *ready, Snapshot snapshot, int32 queue_id,
							 int lane, int priority, int64 lo, int64 hi);
extern bool store_ready_next_priority(StoreTable *ready, Snapshot snapshot, int32 queue_id,
									  int lane, int after_priority, int16 *priority);
extern void store_delayed_scan(StoreScan *scan, StoreTable *delayed, Snapshot snapshot,
							   int32 queue_id, TimestampTz lo, TimestampTz hi);
extern bool store_ticket_find_by_group(JobqTable table_id, StoreTable *t, Snapshot snapshot,
									   int64 group_id, Ticket *ticket);
extern bool store_ticket_find(JobqTable table_id, StoreTable *t, Snapshot snapshot, int64 job_id,
							  int32 queue_id, int16 priority, Ticket *ticket);

/* A lease. Its jobs are in the order in which they were taken. */
typedef struct Lease
{
	ItemPointerData tid;
	int64 token;
	TimestampTz started;
	TimestampTz lease_until;
	TimestampTz deadline; /* DT_NOEND: none */
	uint64 cancel;        /* bit n: cancel() was called for the n-th job */
	int32 queue_id;
	int njobs;
	int64 job_ids[JOBQ_MAX_LEASE_JOBS];
	ItemPointerData job_tids[JOBQ_MAX_LEASE_JOBS]; /* hints */
	int32 attempts[JOBQ_MAX_LEASE_JOBS];           /* number of the running attempt */
	text *worker;
	int64 group_id; /* 0: not a group lease */
	int64 group_seqs[JOBQ_MAX_LEASE_JOBS];
	bool draining;      /* the worker is to give up the group after its current job */
	int16 lane;         /* the lane of the ticket that was taken */
	int64 session;      /* liveness key of the worker's session; 0: none */
	int64 return_seq;   /* see group_turn_return_seq(); 0: a new seq */
	int64 length;       /* microseconds, if the group or its first job sets it, else 0 */
	bool drain_told;    /* extend() has reported to the worker that it is draining */
	bool extended_late; /* it was extended up to its deadline, in the second half of its time */
	int32 crashes;      /* of its only job, if that is a suspect, else 0 */
	int64 holder;       /* if its job is a suspect, the worker's suspect_worker_hash(), else 0 */
	uint64 locked_jobs_mask; /* not stored: bit n: the n-th job is locked, and cannot expire yet */
	bool keep_row;           /* not stored: the row stays when its other jobs expire */
} Lease;

/* Returns true if a lease has jobs that end independently of each other. */
static inline bool
lease_is_shared(const Lease *lease)
{
	return lease->group_id == 0 && lease->njobs > 1;
}

/*
 * Returns true if a job has left the lease with this token, which may still list it. job is a slot
 * of store_create_slot(). Each heartbeat asks this, so it reads no column in the usual case.
 */
static inline bool
store_job_left_lease(TupleTableSlot *job, int64 token)
{
	return !heap_attisnull(((HeapTupleTableSlot *) job)->tuple, Anum_job_left_token, NULL) &&
		   DatumGetInt64(slot_value(job, Anum_job_left_token)) >= token;
}

/*
 * Reads the job at a position of a lease into a slot of store_create_slot(). Returns false if it is
 * not active in this lease any more.
 */
static inline bool
store_lease_fetch_job(StoreTable *job, Snapshot snapshot, const Lease *lease, int position,
					  TupleTableSlot *slot)
{
	ItemPointerData hint = lease->job_tids[position];

	Assert(position >= 0 && position < lease->njobs);

	return store_job_fetch(job, snapshot, lease->job_ids[position], &hint, slot) &&
		   !store_job_left_lease(slot, lease->token);
}

/* A lock on the row of a lease, or on that of one of its jobs. */
typedef enum LeaseLockMode
{
	LEASE_KEY_SHARE,     /* keeps it from ending */
	LEASE_NO_KEY_UPDATE, /* for a change that does not end it */
	LEASE_EXCLUSIVE      /* to end it */
} LeaseLockMode;

/* store_lease_lock.c */
extern TM_Result store_lease_lock(StoreTable *lease, Lease *row, LeaseLockMode lock, bool wait);
extern TM_Result store_lease_lock_job(StoreTable *job, const Lease *lease, int position,
									  TupleTableSlot *slot, LeaseLockMode lock, bool wait);
extern TM_Result store_update_guarded(StoreTable *t, int64 id, ItemPointer tid,
									  TupleTableSlot *slot);
extern TM_Result store_lease_update(StoreTable *lease, Lease *row);
extern TM_Result store_lease_delete(StoreTable *lease, Lease *row, bool wait);
extern bool store_lease_reread(StoreTable *lease, Lease *row);
extern bool store_lease_try_lock(StoreTable *lease, Lease *row, LeaseLockMode lock);
extern TransactionId store_get_blocking_xid(StoreTable *t, ItemPointer tid, LeaseLockMode lock);
extern bool store_can_lock(StoreTable *t, ItemPointer tid, LeaseLockMode lock);
extern bool store_held_by_my_xact(StoreTable *t, TupleTableSlot *row, LeaseLockMode lock);
extern bool store_wait_for_xact(TransactionId xid);
extern void store_guard_acquire(StoreTable *t, int64 id);
extern void store_guard_release(StoreTable *t, int64 id);
extern bool store_expiry_try_lock(StoreTable *lease, int64 token, LOCKMODE mode);
extern void store_expiry_unlock(StoreTable *lease, int64 token, LOCKMODE mode);
extern void store_lease_merge_uncommitted(StoreTable *lease, Lease *row);

/* store_lease.c */
extern void store_lease_fill(TupleTableSlot *slot, const Lease *row);
extern void store_lease_insert(StoreTable *lease, const Lease *row);
extern void store_lease_read(TupleTableSlot *slot, Lease *row);
extern bool store_lease_find(StoreTable *lease, Snapshot snapshot, int64 token, Lease *row);
extern bool store_lease_find_by_job(StoreTable *lease, Snapshot snapshot, TupleTableSlot *job,
									Lease *row, int *position);
extern bool store_lease_find_by_group(StoreTable *lease, Snapshot snapshot, int64 group_id,
									  Lease *row);
extern void store_lease_scan(StoreScan *scan, StoreTable *lease, Snapshot snapshot, TimestampTz lo,
							 TimestampTz hi);
extern void store_lease_scan_by_holder(StoreScan *scan, StoreTable *lease, Snapshot snapshot,
									   int64 holder, TimestampTz lo);

/* store_history.c */
extern StoreTable *store_history_open(StoreTable **tables, TimestampTz expiry, TimestampTz now,
									  TimestampTz *trim_at);

/*
 * In a parallel group, a group_seq has the priority of the job above the bits of an id. So the
 * index has the backlog in the order of the priorities, and the jobs of each in the order of their
 * commits. Such a number is greater than any id.
 */
#define GROUP_SEQ_ID_RANGE (INT64CONST(1) << 45)

static inline int64
group_seq_make(int16 priority, int64 id)
{
	return (priority - PG_INT16_MIN + 1) * GROUP_SEQ_ID_RANGE + id % GROUP_SEQ_ID_RANGE;
}

/*
 * Returns true if a job has got its place before the id bound was allocated, or if that is
 * PG_INT64_MAX. The high bits of an id are the number of the shard.
 */
static inline bool
group_seq_is_before(int64 group_seq, int64 bound)
{
	return group_seq % GROUP_SEQ_ID_RANGE < bound % GROUP_SEQ_ID_RANGE;
}

static inline int
group_seq_priority(int64 group_seq)
{
	return (int) (group_seq / GROUP_SEQ_ID_RANGE) + PG_INT16_MIN - 1;
}

/* Returns true if two jobs of a parallel group have the same priority. */
static inline bool
group_seq_same_priority(int64 a, int64 b)
{
	return a / GROUP_SEQ_ID_RANGE == b / GROUP_SEQ_ID_RANGE;
}

/* A job in the backlog of its group. */
typedef struct BacklogRow
{
	ItemPointerData tid;
	int64 group_id;
	int64 group_seq;
	int64 job_id;
	int32 attempt; /* number of attempts counted so far */
	int16 priority;
	ItemPointerData job_tid; /* hint */
	int32 crashes;           /* as in the job's row */
	TimestampTz since;       /* only the group has held it back since then; 0: since its creation */
	TimestampTz not_before;  /* the job is delayed or suspended, and due then; 0: it is ready */
	bool suspended;
	int64 timeout; /* as in the job's row, in microseconds; 0: that of the queue */
} BacklogRow;

/* Returns the counter that counts the job of a row in a backlog. */
static inline JobqCounter
backlog_counter(const BacklogRow *row)
{
	if (row->not_before == 0)
		return COUNT_READY;
	return row->suspended ? COUNT_SUSPENDED : COUNT_DELAYED;
}

/* The ticket of a blocked group, which no worker can take. */
typedef struct BlockedGroup
{
	ItemPointerData tid;
	int64 group_id;
	int32 queue_id;
	int16 priority;
	bool blocked_by_dead_job; /* by a dead job; false: the group is paused */
	TimestampTz since;
	int64 from_group_seq;
	int64 dead_job; /* this and dead_group_seq are set only if blocked */
	int64 dead_group_seq;
} BlockedGroup;

/* When the rate of a group allows its next job. */
typedef struct GroupRate
{
	ItemPointerData tid;
	TimestampTz next_at;
	int32 cost; /* of the job that has started last */
} GroupRate;

/* store_group.c */
extern void store_backlog_fill(TupleTableSlot *slot, const BacklogRow *row, int64 version);
extern BacklogRow store_backlog_make_row(TupleTableSlot *job, int32 attempt, TimestampTz since);
extern void store_backlog_read(TupleTableSlot *slot, BacklogRow *row);
extern void store_backlog_scan(StoreScan *scan, StoreTable *backlog, Snapshot snapshot,
							   int64 group_id, int64 from_group_seq);
extern bool store_backlog_head(StoreTable *backlog, Snapshot snapshot, int64 group_id,
							   int64 from_group_seq, BacklogRow *row);
extern bool store_backlog_find_job(StoreTable *backlog, Snapshot snapshot, int64 job_id,
								   BacklogRow *row);
extern void store_blocked_group_insert(StoreTable *blocked_group, const BlockedGroup *row);
extern bool store_blocked_group_find(StoreTable *blocked_group, Snapshot snapshot, int64 group_id,
									 BlockedGroup *row);
extern bool store_group_find(StoreTable *job_group, Snapshot snapshot, int32 queue_id,
							 const text *key, int64 *id, ItemPointer tid);
extern text *store_group_get_key(StoreTable *job_group, Snapshot snapshot, int64 id);
extern int32 store_group_get_queue_id(StoreTable *job_group, Snapshot snapshot, int64 id);
extern ItemPointerData store_group_insert(StoreTable *job_group, int64 id, int32 queue_id,
										  const text *key);
extern bool store_group_setting_find(StoreTable *t, Snapshot snapshot, int32 queue_id,
									 const text *key, TupleTableSlot **slot);
extern bool store_group_rate_find(StoreTable *t, Snapshot snapshot, int32 queue_id, const text *key,
								  GroupRate *row);
extern void store_group_rate_insert(StoreTable *t, int32 queue_id, const text *key,
									TimestampTz next_at, int32 cost);
extern TimestampTz store_group_cool_down_until(StoreTable *t, Snapshot snapshot, int32 queue_id,
											   const text *key);

/* The job that has a unique key. */
typedef struct UniqueKeyOwner
{
	int64 job_id;
	int64 batch;         /* of which the job is a member; 0: none */
	TimestampTz expires; /* DT_NOEND: never */
} UniqueKeyOwner;

/* The reservation of a unique key. */
typedef struct UniqueWindow
{
	int64 job_id; /* 0: there is none */
	TimestampTz until;
} UniqueWindow;

typedef enum UniqueKeyState
{
	UNIQUE_KEY_FREE,
	UNIQUE_KEY_TAKEN,
	UNIQUE_KEY_BUSY /* another transaction that has not ended yet decides */
} UniqueKeyState;

/* Index scans that look up one unique key after another. */
typedef struct UniqueLookup
{
	StoreTable *job_table;
	SnapshotData dirty_snapshot;
	StoreScan key_scan;
	bool key_scan_open;
	StoreScan range_scan;
	bool range_scan_open;
} UniqueLookup;

/* store_unique.c */
extern int64 store_unique_find_job(StoreTable *t, int index, Snapshot snapshot, int32 queue_id,
								   const text *key, TupleTableSlot *row);
extern bool store_keys_may_exist(StoreTable *t, int index, int32 queue_id);
extern void store_unique_begin(UniqueLookup *lookup, StoreTable *job);
extern void store_unique_end(UniqueLookup *lookup);
extern UniqueKeyState store_unique_find(UniqueLookup *lookup, int32 queue_id, const text *key,
										bool wait, UniqueKeyOwner *owner);
extern text *store_unique_next_key(UniqueLookup *lookup, int32 queue_id, const text *from,
								   const text *to);
extern UniqueWindow store_window_find(StoreTable *window, Snapshot snapshot, int32 queue_id,
									  const text *key, TimestampTz now);
extern void store_windows_delete(StoreTable *window, int32 queue_id, const text *key, int64 job_id,
								 bool all_other_jobs);
extern void store_window_insert(StoreTable *window, int32 queue_id, const text *key, int64 job_id,
								TimestampTz since, TimestampTz until);

/* What there is for a key of once(). */
typedef enum OnceRecordState
{
	ONCE_NONE,
	ONCE_LIVE,
	ONCE_EXPIRED
} OnceRecordState;

/* store_once.c */
extern OnceRecordState store_once_find(const text *key, const char *role, TimestampTz now,
									   Jsonb **result);

/* A dependency of a job. */
typedef struct DependencyRow
{
	ItemPointerData tid;
	int64 job_id;       /* the dependent */
	int32 queue_id;     /* the dependent's queue */
	int64 on_job;       /* the dependency; job_id itself: the batch is open */
	JobOutcome outcome; /* of on_job, if it has ended without completing */
	bool keeps_pending; /* also after such an end, because on_job may be redriven */
	int64 since;        /* when the wait began, as a number from the ids of jobs */
} DependencyRow;

/* store_dependency.c */
extern void store_dependency_fill(TupleTableSlot *slot, int32 queue_id, int64 job_id, int64 on_job,
								  JobOutcome outcome, bool keeps_pending);
extern void store_dependency_read(TupleTableSlot *slot, DependencyRow *row);
extern void store_dependencies_scan(StoreScan *scan, StoreTable *dependency, Snapshot snapshot,
									int64 job_id);
extern void store_dependents_scan(StoreScan *scan, StoreTable *dependency, Snapshot snapshot,
								  int64 on_job);
extern void store_dependents_rescan(StoreScan *scan, int64 on_job, int64 from_job);
extern bool store_batch_is_open(StoreTable *dependency, Snapshot snapshot, int64 batch,
								DependencyRow *row);
extern void store_unresolved_insert(StoreTable *unresolved, int64 seq, int64 job_id, int64 from_job,
									bool cancels, int64 since);
extern void store_cancellations_scan(StoreScan *scan, StoreTable *unresolved, Snapshot snapshot);
extern bool store_has_blocking_dependencies(StoreTable *dependency, int64 job_id, int64 start_job,
											int n);

/*
 * What is left of a lease that has expired: its token can still complete the job. The tables
 * failure and dead_letter have these three columns in this order.
 */
typedef struct LostLease
{
	int64 token;
	TimestampTz started;
	text *worker; /* NULL: the worker gave no name */
} LostLease;

/* The last failed attempt of a live job. */
typedef struct LastFailure
{
	ItemPointerData tid;
	int32 attempt;
	TimestampTz at;
	LostLease lease; /* token 0: the attempt failed in another way */
	bool is_free;    /* it was a crash that has used no attempt */
} LastFailure;

/* A failed attempt to insert. */
typedef struct FailureRow
{
	int64 job_id;
	int32 queue_id;
	int32 attempt;
	TimestampTz at;
	const text *error;      /* validated and truncated, or NULL */
	const LostLease *lease; /* NULL if the attempt had none */
	bool is_free;           /* a crash that does not use an attempt */
	TimestampTz retry_at;   /* end of the backoff, or 0 if no retry follows */
} FailureRow;

/* store_failure.c */
extern void store_lost_lease_fill(TupleTableSlot *slot, int token_att, const LostLease *lease);
extern void store_lost_lease_read(TupleTableSlot *slot, int token_att, LostLease *lease);
extern void store_push_timestamp(JsonbInState *state, const char *key, TupleTableSlot *slot,
								 int attnum);
extern void store_failure_insert(const FailureRow *row);
extern bool store_failure_has_retry_at(Snapshot snapshot, int64 job_id, TimestampTz time);
extern bool store_failure_find_last(Snapshot snapshot, int64 job_id, LastFailure *last);
extern void store_failure_delete(const LastFailure *failure);
extern Datum store_failures_extract(int64 job_id, bool *isnull);
extern Datum store_failures_read(Snapshot snapshot, int64 job_id, bool *isnull, text **last_error,
								 int32 *last_attempt);
extern void store_failures_delete(int64 job_id);

/* error_kind.c */
extern char *store_error_first_line(const text *error);
extern text *store_dead_letter_error(TupleTableSlot *row);
extern text *store_error_kind(const text *error);

/* A search for jobs that have ended, and the job found last. */
typedef struct FinishedJobLookup
{
	JobOutcome outcome;
	int32 queue_id;
	text *enqueued_by; /* or NULL; valid until the next search */
	JobqTable found_in;
	TupleTableSlot *row;                 /* valid until the next search */
	StoreTable *open_tables[NUM_TABLES]; /* those that are open */
} FinishedJobLookup;

/* store_finished.c */
extern Datum store_outcome_encode(JobOutcome outcome);
extern JobOutcome store_outcome_decode(Datum letter);
extern const char *store_outcome_name(JobOutcome outcome);
extern JobOutcome store_finished_find(FinishedJobLookup *lookup, Snapshot snapshot, int64 job_id);
extern void store_finished_close(FinishedJobLookup *lookup);

/* How a job has ended, as it is kept for the jobs that wait for it. The pointers can be NULL. */
typedef struct OutcomeRow
{
	int64 job_id;
	TimestampTz ended;
	TimestampTz check_at; /* the row exists at least until then */
	int32 queue_id;
	JobOutcome outcome;
	const text *enqueued_by;
	const text *name;
	const Jsonb *result;
	const text *error;
	int64 revived; /* see outcome_record_revival(); or 0 */
} OutcomeRow;

/* The flags of a row of jobq_internal.member. */
typedef struct MemberFlags
{
	bool in_after;
	bool child;
	bool unknown;
} MemberFlags;

/* store_outcome.c */
extern bool store_members_exist(void);
extern bool store_member_find(Snapshot snapshot, int64 batch, int64 job_id, MemberFlags *row);
extern void store_member_fill(TupleTableSlot *slot, int32 queue_id, int64 batch, int64 job_id,
							  bool in_after, TimestampTz check_at);
extern void store_members_scan(StoreScan *scan, StoreTable *member, Snapshot snapshot, int64 batch,
							   int64 from_job);
extern bool store_is_member(Snapshot snapshot, int64 batch, int64 job_id);
extern void store_member_unset_child(int64 batch, int64 job_id);
extern bool store_is_child(Snapshot snapshot, int64 parent, int64 job_id);
extern bool store_is_referenced(StoreTable *member, Snapshot snapshot, int64 job_id);
extern int64 store_member_next(Snapshot snapshot, int64 batch, int64 from_job);
extern void store_outcome_insert(StoreTable *outcome, const OutcomeRow *row);
extern int64 store_last_revival(Snapshot snapshot, int64 job_id);
extern int64 store_last_revival_by_others(Snapshot snapshot, int64 job_id);
extern bool store_outcome_find_awaited(Snapshot snapshot, int64 job_id, OutcomeRow *row);
extern bool store_outcome_find_summary(Snapshot snapshot, int64 job_id, OutcomeRow *row);
extern bool store_outcome_find(Snapshot snapshot, int64 job_id, OutcomeRow *row);

#endif
