/*-------------------------------------------------------------------------
 *
 * job_lock.c
 *		Job locks, which coordinate the commits that resolve dependencies.
 *
 * These locks are held across the WAL flush, so commits involving unrelated jobs should not
 * conflict. But PostgreSQL's lock table is too small for a large commit to lock every job. We
 * therefore use two levels, much like table and row locks. Each job ID hashes to a stripe. A large
 * commit locks whole stripes, while a small one locks individual jobs and takes only intention
 * locks on their stripes, which never conflict with other small commits.
 *
 * To avoid deadlocks, a commit locks stripes before jobs, both in ascending order, and acquires
 * each lock in only one mode. test/spin/job_locks.pml models the two levels, and
 * jobs/workflows/dependencies.md explains which commits need which modes.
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

/* Advisory lock class. The key is a job ID, or a negative number for a stripe. */
#define JOB_LOCK_CLASS 0x4a52

/* Map each JobLockMode to a heavyweight lock mode with the same conflicts. */
static const LOCKMODE lock_mode_map[] = {[JOB_LOCK_CHECK] = RowShareLock,
										 [JOB_LOCK_FINISH] = ShareLock,
										 [JOB_LOCK_REFERENCE] = RowExclusiveLock,
										 [JOB_LOCK_EXCLUSIVE] = ExclusiveLock};

static int
job_stripe(int64 id)
{
	return (int) (murmurhash32((uint32) id ^ (uint32) (id >> 32)) % NUM_JOB_STRIPES);
}

/*
 * Return the mode in which to lock a stripe (a hash partition of the job IDs), or 0 if the set has
 * no jobs in it. A commit that locks only stripes must conflict with another commit whenever either
 * of them references or resolves a job in the stripe, and the modes are chosen accordingly.
 */
static int
stripe_mode(const JobLockSet *locks, int stripe)
{
	int mode = locks->stripe_modes[stripe];

	if (mode == 0)
		return 0;
	return locks->stripes_only ? mode | JOB_LOCK_FINISH : mode & JOB_LOCK_REFERENCE;
}

void
job_locks_add(JobLockSet *locks, int64 id, JobLockMode mode)
{
	int i = 0;

	Assert(!locks->stripes_only || locks->njobs == 0);

	locks->stripe_modes[job_stripe(id)] |= mode;
	while (i < locks->njobs && locks->jobs[i].job_id < id)
		i++;
	if (i < locks->njobs && locks->jobs[i].job_id == id)
		locks->jobs[i].mode |= mode;
	else if (locks->stripes_only || locks->njobs == MAX_JOB_LOCKS)
	{
		locks->stripes_only = true;
		locks->njobs = 0;
	}
	else
	{
		memmove(&locks->jobs[i + 1], &locks->jobs[i], (locks->njobs - i) * sizeof(JobLock));
		locks->jobs[i] = (JobLock) {.job_id = id, .mode = mode};
		locks->njobs++;
	}
}

bool
job_locks_cover(const JobLockSet *locks, int64 id, JobLockMode mode)
{
	if (locks->stripes_only)
		return (stripe_mode(locks, job_stripe(id)) & mode) == mode;
	for (int i = 0; i < locks->njobs; i++)
		if (locks->jobs[i].job_id == id)
			return (locks->jobs[i].mode & mode) == mode;
	return false;
}

static LOCKTAG
make_lock_tag(int64 key)
{
	LOCKTAG tag;

	SET_LOCKTAG_ADVISORY(tag, MyDatabaseId, (uint32) (key >> 32), (uint32) key, JOB_LOCK_CLASS);
	return tag;
}

static void
acquire_or_release_lock(int64 key, int mode, bool acquire)
{
	LOCKTAG tag = make_lock_tag(key);

	Assert(mode & JOB_LOCK_CHECK);
	Assert(acquire || lock_held_by_me_compat(&tag, lock_mode_map[mode]));

	if (acquire)
		commit_acquire_lock(&tag, lock_mode_map[mode]);
	else
		(void) LockRelease(&tag, lock_mode_map[mode], false);
}

/* Acquire or release all locks in a set, in key order. */
static void
acquire_or_release_lock_set(const JobLockSet *locks, bool acquire)
{
	for (int i = 0; i < NUM_JOB_STRIPES; i++)
		if (locks->stripe_modes[i] != 0)
			acquire_or_release_lock(i - NUM_JOB_STRIPES, stripe_mode(locks, i), acquire);
	for (int i = 0; i < locks->njobs; i++)
		acquire_or_release_lock(locks->jobs[i].job_id, locks->jobs[i].mode, acquire);
}

void
job_locks_acquire(const JobLockSet *locks)
{
	acquire_or_release_lock_set(locks, true);
}

static bool
try_lock(int64 key, int mode)
{
	LOCKTAG tag = make_lock_tag(key);

	return LockAcquire(&tag, lock_mode_map[mode], false, true) != LOCKACQUIRE_NOT_AVAIL;
}

void
job_locks_try_acquire(JobLockSet *locks)
{
	int n = 0;

	for (int i = 0; i < NUM_JOB_STRIPES; i++)
		if (locks->stripe_modes[i] != 0 && !try_lock(i - NUM_JOB_STRIPES, stripe_mode(locks, i)))
			locks->stripe_modes[i] = 0;
	for (JobLock *job = locks->jobs; job < locks->jobs + locks->njobs; job++)
		if (locks->stripe_modes[job_stripe(job->job_id)] != 0 && try_lock(job->job_id, job->mode))
			locks->jobs[n++] = *job;
	locks->njobs = n;
}

void
job_locks_release(JobLockSet *locks)
{
	acquire_or_release_lock_set(locks, false);
	memset(locks, 0, sizeof(*locks));
}
