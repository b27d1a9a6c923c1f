/* executor_job.h: claims jobs for a background worker, and records attempts that don't complete */
#ifndef JOBQ_EXECUTOR_JOB_H
#define JOBQ_EXECUTOR_JOB_H

#include "access/tupdesc.h"

#include "cache/handler_cache.h"
#include "cache/installation.h"

/* Retry delay while another session is altering or dropping the extension. */
#define LOCK_RETRY_DELAY_MS 200

/* A job that this executor has claimed. */
typedef struct ExecutorJob
{
	int64 job_id;
	int64 token;
	char *name;    /* NULL if the job has no name */
	Datum *values; /* the job as a row of type delivery_desc */
	bool *nulls;
	int64 timeout_usecs; /* per-job timeout, or 0 if there is none */
	uint32 handler_id;   /* 0 if the job has no handler */
	int concurrency;     /* the handler's limit, or INT_MAX if the queue's limit enforces it */
	/* How long the handler may run. This is always shorter than the lease. */
	HandlerTimeLimit time_limit;
	bool needs_lease_recheck; /* lease may have changed since the claim */
	bool skipped;             /* release the job without running it (e.g., it was cancelled) */
	bool recording_outcome;   /* if true, errors come from jobq, not the handler */
	bool failure_is_free;     /* a failure doesn't use an attempt */
	bool done;                /* no further processing needed */
} ExecutorJob;

/* The state of this process. Its main function sets slot, and executor_attach() sets it up. */
typedef struct ExecutorState
{
	int slot; /* index in jobq_executors */
	DbSlot *db;
	MemoryContext batch_context; /* holds the claimed jobs */
	TupleDesc delivery_desc;     /* jobq.delivery as of the last claim, in batch_context */
	bool may_have_leases;        /* claimed jobs may still be unfinished */
} ExecutorState;

extern ExecutorState executor;

extern bool executor_attach(void);
extern void executor_detach(void);
extern InstallationLockResult executor_begin_xact(const char *activity);
extern InstallationLockResult executor_begin_xact_with_isolation(const char *activity,
																 int isolation_level);
extern void executor_commit_xact(void);
extern void executor_sleep(long ms);
extern void executor_disk_full_backoff(void);
extern bool executor_may_serve(QueueInfo *queue);
extern int executor_claim(QueueInfo *queue, int max_jobs, ExecutorJob **jobs);
extern void executor_extend_lease(ExecutorJob *job);
extern void executor_save_log(const ExecutorJob *job);
extern void executor_fail_or_release(ExecutorJob *job, const text *error);

#endif
