/*-------------------------------------------------------------------------
 *
 * xact.h
 *		Shared memory changes that are deferred until the transaction ends.
 *
 *-------------------------------------------------------------------------
 */
#ifndef JOBQ_XACT_H
#define JOBQ_XACT_H

#include "datatype/timestamp.h"

#include "base/counters.h"
#include "cache/installation.h"
#include "cache/queue_cache.h"

/* Has this transaction called xact_call_begin()? If not, no end-of-transaction work is needed. */
extern bool xact_uses_jobq;

/* True once commit processing has begun. Any action deferred after that point would be lost. */
extern bool xact_commit_started;

/*
 * True in a test transaction, which claims its own jobs and cannot commit. See
 * jobs/test_transaction.c.
 */
extern bool xact_is_test;

/* Raise 55000 if the commit has begun. */
extern void xact_check_not_committing(void);

/* Called by src/hooks/commit.c at the end of a transaction or subtransaction. */
extern bool xact_has_dropped_extension(void);
extern void xact_record_limit_change(void);
extern void xact_check_prepare(void);
extern void xact_at_prepare(void);
extern void xact_precommit(void);
extern void xact_at_commit(void);
extern void xact_at_abort(void);
extern void xact_at_subxact_end(SubTransactionId subid, SubTransactionId parent, bool committed);

/* SQL-callable functions bracket their changes with xact_call_begin() and xact_call_end(). */
extern void xact_call_begin(DbSlot *db);
extern DbSlot *xact_get_db_slot(void);
extern void xact_call_end(bool async_ok);

extern void xact_add_to_counter(QueueInfo *queue, JobqCounter counter, int64 delta);
extern void xact_record_dead_job(QueueInfo *queue, int64 job_id);
extern void xact_record_repeated_failure(QueueInfo *queue, int64 job_id);
extern void xact_record_duration(QueueInfo *queue, LatencyKind kind, int64 usecs);
extern void xact_record_ready_tickets(QueueInfo *queue, int lane, int priority, int64 lo, int64 hi,
									  int n);
extern void xact_reserve_jobs(QueueInfo *queue, int n);
extern int64 xact_get_active_delta(QueueInfo *queue, int64 *reserved);
extern void xact_request_wake_all(QueueInfo *queue);
extern void xact_preallocate_lists(void);
extern void xact_record_removed_ticket(QueueInfo *queue, int lane, int priority, int64 seq);
extern void xact_record_claim(QueueInfo *queue, int64 job_id);
extern void xact_record_delivery(void);
extern void xact_record_delayed_ticket(QueueInfo *queue, TimestampTz visible_at);
extern void xact_record_completion(QueueInfo *queue, int64 job_id, int64 token);
extern void xact_record_release(int64 job_id, int64 token);
extern void xact_record_cancel_request(int64 job_id);
extern bool xact_has_completed_job(int64 job_id, int64 token);
extern bool xact_has_released_lease(int64 job_id, int64 token);
extern bool xact_has_cancel_request(int64 job_id);
extern void xact_record_queue_create(QueueInfo *queue);
extern void xact_record_queue_drop(QueueInfo *queue);
extern void xact_register_database(Oid ext_oid);

#endif
