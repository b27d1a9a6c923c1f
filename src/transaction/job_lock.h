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

/* With their stripes, so many jobs take the default of max_locks_per_transaction. */
#define MAX_JOB_LOCKS 32

/*
 * What a commit does with a job. The modes are sets of bits. A commit that needs two modes takes
 * their union, and two commits conflict if the union of their modes is JOB_LOCK_EXCLUSIVE.
 */
typedef enum JobLockMode
{
	JOB_LOCK_CHECK = 1,                      /* changes or reads what the job waits for */
	JOB_LOCK_FINISH = JOB_LOCK_CHECK | 2,    /* ends the job */
	JOB_LOCK_REFERENCE = JOB_LOCK_CHECK | 4, /* makes another job wait for it */
	JOB_LOCK_EXCLUSIVE = JOB_LOCK_FINISH | JOB_LOCK_REFERENCE /* does both, or resolves it */
} JobLockMode;

typedef struct JobLock
{
	int64 job_id;
	JobLockMode mode;
} JobLock;

/* The locks of a commit. A set that is filled with zeros is empty. */
typedef struct JobLockSet
{
	uint8 stripe_modes[NUM_JOB_STRIPES]; /* the union of the modes of each stripe's jobs */
	bool stripes_only;                   /* there are too many jobs to lock each one; n is 0 then */
	int njobs;
	JobLock jobs[MAX_JOB_LOCKS]; /* in the order of their ids */
} JobLockSet;

/* Adds a job to a set that is not locked. */
extern void job_locks_add(JobLockSet *locks, int64 id, JobLockMode mode);

/* Returns true if a set covers a job in at least this mode. */
extern bool job_locks_cover(const JobLockSet *locks, int64 id, JobLockMode mode);

/*
 * Locks a set until the transaction ends. The transaction must hold no other set. Raises 55P03 if
 * it has to wait for one lock longer than lock_timeout or jobq.commit_timeout.
 */
extern void job_locks_acquire(const JobLockSet *locks);

/* Locks what it can of a set without waiting, and removes the other jobs from the set. */
extern void job_locks_try_acquire(JobLockSet *locks);

/* Unlocks a set before the transaction ends, and empties it. */
extern void job_locks_release(JobLockSet *locks);

#endif
