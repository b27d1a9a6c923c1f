/*-------------------------------------------------------------------------
 *
 * job_lock.c
 *		Job locks, which coordinate the commits that resolve dependencies.
 *
 * A commit holds these locks while it waits for the disk, so commits of unrelated jobs should not
 * meet. But the server's lock table has no room for all jobs of a large commit. So there are two
 * levels, as with tables and rows. A hash of its id assigns each job to a stripe. A large commit
 * locks whole stripes. A small one locks its jobs, and their stripes only in modes that never
 * conflict with another small commit.
 *
 * A commit locks stripes before jobs, both in ascending order, and each in a single mode. So no two
 * commits wait for each other. test/spin/job_locks.pml checks the two levels, and
 * jobs/workflows/dependencies.md says which commit needs which mode.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "common/hashfn.h"
#include "miscadmin.h"
#include "storage/lock.h"

#include "base/compat.h"
#include "transaction/commit_wait.h"
#include "transaction/job_lock.h"

/* The class of the advisory locks. The key is the id of a job, or below 0 for a stripe. */
#define JOB_LOCK_CLASS 0x4a52

/* These modes of the server have the conflicts that JobLockMode describes. */
static const LOCKMODE server_modes[] = {[JOB_LOCK_CHECK] = RowShareLock,
										[JOB_LOCK_END] = ShareLock,
										[JOB_LOCK_NAME] = RowExclusiveLock,
										[JOB_LOCK_EXCLUSIVE] = ExclusiveLock};

static int
stripe_of(int64 id)
{
	return (int) (murmurhash32((uint32) id ^ (uint32) (id >> 32)) % JOB_STRIPES);
}

/*
 * Returns the mode in which a set locks a stripe, or 0. A small and a large commit conflict on it
 * if one of them names or resolves a job, and so do two large ones.
 */
static int
stripe_mode(const JobLocks *locks, int stripe)
{
	int mode = locks->stripes[stripe];

	if (mode == 0)
		return 0;
	return locks->large ? mode | JOB_LOCK_END : mode & JOB_LOCK_NAME;
}

void
job_locks_add(JobLocks *locks, int64 id, JobLockMode mode)
{
	int i = 0;

	Assert(!locks->large || locks->n == 0);

	locks->stripes[stripe_of(id)] |= mode;
	while (i < locks->n && locks->jobs[i].id < id)
		i++;
	if (i < locks->n && locks->jobs[i].id == id)
		locks->jobs[i].mode |= mode;
	else if (locks->large || locks->n == MAX_JOB_LOCKS)
	{
		locks->large = true;
		locks->n = 0;
	}
	else
	{
		memmove(&locks->jobs[i + 1], &locks->jobs[i], (locks->n - i) * sizeof(JobLock));
		locks->jobs[i] = (JobLock){.id = id, .mode = mode};
		locks->n++;
	}
}

bool
job_locks_have(const JobLocks *locks, int64 id, JobLockMode mode)
{
	if (locks->large)
		return (stripe_mode(locks, stripe_of(id)) & mode) == mode;
	for (int i = 0; i < locks->n; i++)
		if (locks->jobs[i].id == id)
			return (locks->jobs[i].mode & mode) == mode;
	return false;
}

static LOCKTAG
tag_of(int64 key)
{
	LOCKTAG tag;

	SET_LOCKTAG_ADVISORY(tag, MyDatabaseId, (uint32) (key >> 32), (uint32) key, JOB_LOCK_CLASS);
	return tag;
}

/* Takes or releases one lock. */
static void
set_lock(int64 key, int mode, bool acquire)
{
	LOCKTAG tag = tag_of(key);

	Assert(mode & JOB_LOCK_CHECK);
	Assert(acquire || lock_held_by_me_compat(&tag, server_modes[mode]));

	if (acquire)
		commit_lock(&tag, server_modes[mode]);
	else
		(void) LockRelease(&tag, server_modes[mode], false);
}

/* Takes or releases all locks of a set, in the order of their keys. */
static void
set_locks(const JobLocks *locks, bool acquire)
{
	for (int i = 0; i < JOB_STRIPES; i++)
		if (locks->stripes[i] != 0)
			set_lock(i - JOB_STRIPES, stripe_mode(locks, i), acquire);
	for (int i = 0; i < locks->n; i++)
		set_lock(locks->jobs[i].id, locks->jobs[i].mode, acquire);
}

void
job_locks_acquire(const JobLocks *locks)
{
	set_locks(locks, true);
}

static bool
try_lock(int64 key, int mode)
{
	LOCKTAG tag = tag_of(key);

	return LockAcquire(&tag, server_modes[mode], false, true) != LOCKACQUIRE_NOT_AVAIL;
}

void
job_locks_try(JobLocks *locks)
{
	int n = 0;

	for (int i = 0; i < JOB_STRIPES; i++)
		if (locks->stripes[i] != 0 && !try_lock(i - JOB_STRIPES, stripe_mode(locks, i)))
			locks->stripes[i] = 0;
	for (JobLock *job = locks->jobs; job < locks->jobs + locks->n; job++)
		if (locks->stripes[stripe_of(job->id)] != 0 && try_lock(job->id, job->mode))
			locks->jobs[n++] = *job;
	locks->n = n;
}

void
job_locks_release(JobLocks *locks)
{
	set_locks(locks, false);
	memset(locks, 0, sizeof(*locks));
}
