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

/*
 * True if this transaction has called xact_call_begin(). If not, there is nothing to do at its end.
 */
extern bool xact_used;

/* True if the commit has begun. What a call notes from now on would be lost. */
extern bool xact_closed;

/* The transaction takes its own jobs, and cannot commit; see jobs/test_transaction.c. */
extern bool xact_is_test;

/* Raises 55000 if the commit has begun. */
extern void xact_check_open(void);

/* Called by src/hooks/commit.c at the end of a transaction or subtransaction. */
extern bool xact_dropped_extension(void);
extern void xact_changed_limits(void);
extern void xact_check_prepare(void);
extern void xact_prepared(void);
extern void xact_committing(void);
extern void xact_committed(void);
extern void xact_aborted(void);
extern void xact_end_subxact(SubTransactionId subid, SubTransactionId parent, bool committed);

/* An SQL function calls these before its first change and after its last one. */
extern void xact_call_begin(DbSlot *db);
extern DbSlot *xact_db(void);
extern void xact_call_end(bool may_be_lost);

extern void xact_count(QueueInfo *queue, JobqCounter counter, int64 delta);
extern void xact_died(QueueInfo *queue, int64 job_id);
extern void xact_repeated_failure(QueueInfo *queue, int64 job_id);
extern void xact_time(QueueInfo *queue, JobqTime what, int64 usecs);
extern void xact_made_ready(QueueInfo *queue, int lane, int priority, int64 lo, int64 hi, int n);
extern void xact_reserve_jobs(QueueInfo *queue, int n);
extern int64 xact_active(QueueInfo *queue, int64 *reserved);
extern void xact_wake_all(QueueInfo *queue);
extern void xact_reserve(void);
extern void xact_took_ready(QueueInfo *queue, int lane, int priority, int64 seq);
extern void xact_claimed(QueueInfo *queue, int64 job_id);
extern void xact_delivered(void);
extern void xact_made_delayed(QueueInfo *queue, TimestampTz visible_at);
extern void xact_done(QueueInfo *queue, int64 job_id, int64 token);
extern void xact_returned(int64 job_id, int64 token);
extern void xact_cancelled(int64 job_id);
extern bool xact_done_here(int64 job_id, int64 token);
extern bool xact_ended_here(int64 job_id, int64 token);
extern bool xact_cancelled_here(int64 job_id);
extern void xact_created_queue(QueueInfo *queue);
extern void xact_dropped_queue(QueueInfo *queue);
extern void xact_register_database(Oid ext_oid);

#endif
