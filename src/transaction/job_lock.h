/*-------------------------------------------------------------------------
 *
 * job_lock.h
 *		Job locks, which coordinate the commits that resolve dependencies.
 *
 *-------------------------------------------------------------------------
 */
#ifndef JOBQ_JOB_LOCK_H
#define JOBQ_JOB_LOCK_H

#define NUM_JOB_STRIPES 256

/*
 * Maximum number of jobs that a commit locks individually. These locks and their stripe locks fit
 * within the default max_locks_per_transaction.
 */
#define MAX_JOB_LOCKS 32

/*
 * Job lock modes, named for what the commit does to the job. They are bitmasks, so a commit that
 * needs two modes ORs them together. Two commits conflict if their modes OR to JOB_LOCK_EXCLUSIVE.
 */
typedef enum JobLockMode
{
	/* Read or change the job's dependencies. */
	JOB_LOCK_CHECK = 1,
	/* Finish the job. */
	JOB_LOCK_FINISH = JOB_LOCK_CHECK | 2,
	/* Make another job depend on this job. */
	JOB_LOCK_REFERENCE = JOB_LOCK_CHECK | 4,
	/* Resolve a pending job (make it ready or cancel it), or both finish and reference a job. */
	JOB_LOCK_EXCLUSIVE = JOB_LOCK_FINISH | JOB_LOCK_REFERENCE
} JobLockMode;

typedef struct JobLock
{
	int64 job_id;
	JobLockMode mode;
} JobLock;

/* The job locks needed by one commit. A zeroed struct is an empty set. */
typedef struct JobLockSet
{
	uint8 stripe_modes[NUM_JOB_STRIPES]; /* OR of the job modes in each stripe */
	bool stripes_only;                   /* too many jobs to lock individually; njobs is 0 */
	int njobs;
	JobLock jobs[MAX_JOB_LOCKS]; /* sorted by job ID */
} JobLockSet;

/* Add a job to a set whose locks have not been acquired yet. */
extern void job_locks_add(JobLockSet *locks, int64 id, JobLockMode mode);

/* Does the set cover a job in this mode or a stronger one? */
extern bool job_locks_cover(const JobLockSet *locks, int64 id, JobLockMode mode);

/*
 * Acquire a set's locks until transaction end. The transaction must not hold any other set. Raises
 * 55P03 if any wait exceeds lock_timeout or jobq.commit_timeout.
 */
extern void job_locks_acquire(const JobLockSet *locks);

/* Acquire the locks that are available without waiting, and drop the other jobs from the set. */
extern void job_locks_try_acquire(JobLockSet *locks);

/* Release a set's locks early, and empty the set. */
extern void job_locks_release(JobLockSet *locks);

#endif
