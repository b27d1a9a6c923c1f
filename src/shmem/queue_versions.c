/*-------------------------------------------------------------------------
 *
 * queue_versions.c
 *		Infers deploys from the application versions that a queue's workers report.
 *
 * The dashboard marks deploys on its charts. A false marker would mislead someone investigating a
 * problem, so when in doubt, we don't report a deploy. In particular, this history is lost when the
 * server stops, so the first version that a queue sees is never a deploy.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "shmem/queue_versions.h"

/* Every running worker reports at least this often, even if it has to reconnect. */
#define REPORT_WINDOW_USECS (2 * USECS_PER_MINUTE)

/* Return the latest entry for a version, or NULL. */
static QueueVersion *
find_version(QueueVersionHistory *versions, const char *name)
{
	for (int i = versions->nentries - 1; i >= 0; i--)
		if (strcmp(versions->entries[i].name, name) == 0)
			return &versions->entries[i];
	return NULL;
}

/*
 * Return true if a newer version had already replaced "old" when a worker started. If that worker
 * runs the old version, the application must have been rolled back. A rolling deploy doesn't
 * qualify, because both versions keep reporting.
 */
static bool
version_was_replaced(const QueueVersionHistory *versions, const QueueVersion *old,
					 TimestampTz started)
{
	for (const QueueVersion *newer = old + 1; newer < versions->entries + versions->nentries;
		 newer++)
		if (newer->last_seen > old->last_seen + REPORT_WINDOW_USECS &&
			started > Max(old->last_seen, newer->first_seen) + REPORT_WINDOW_USECS)
			return true;
	return false;
}

/* Append an entry for the caller to fill in, evicting the least recently seen if necessary. */
static QueueVersion *
append_version(QueueVersionHistory *versions)
{
	QueueVersion *entries = versions->entries;

	if (versions->nentries == MAX_QUEUE_VERSIONS)
	{
		int oldest = 0;

		for (int i = 1; i < versions->nentries; i++)
			if (entries[i].last_seen < entries[oldest].last_seen)
				oldest = i;
		versions->nentries--;
		memmove(&entries[oldest], &entries[oldest + 1],
				(versions->nentries - oldest) * sizeof(QueueVersion));
	}
	return &entries[versions->nentries++];
}

/*
 * Record a worker's version. uptime is in microseconds, or negative if unknown.
 *
 * A queue that predates the server's start may already have workers on several versions, so
 * nothing counts as a deploy until they have all had time to report.
 */
void
queue_versions_record(QueueSlot *slot, const char *version, TimestampTz now, int64 uptime,
					  bool predates_restart)
{
	QueueVersionHistory *versions = &slot->versions;
	TimestampTz started = now - Max(uptime, 0);
	int64 grace = predates_restart ? REPORT_WINDOW_USECS : 0;
	QueueVersion *entry;

	LWLockAcquire(&jobq_shared->worker_lock, LW_EXCLUSIVE);
	entry = find_version(versions, version);
	if (entry == NULL || version_was_replaced(versions, entry, started))
	{
		bool is_deploy = versions->nentries > 0 && uptime <= REPORT_WINDOW_USECS &&
						 now >= versions->entries[0].first_seen + grace;

		entry = append_version(versions);
		entry->first_seen = now;
		entry->is_deploy = is_deploy;
		strlcpy(entry->name, version, sizeof(entry->name));
	}
	entry->last_seen = now;
	LWLockRelease(&jobq_shared->worker_lock);
}

/* Copy a queue's version history. */
void
queue_versions_read(QueueSlot *slot, QueueVersionHistory *versions)
{
	LWLockAcquire(&jobq_shared->worker_lock, LW_SHARED);
	*versions = slot->versions;
	LWLockRelease(&jobq_shared->worker_lock);
}
