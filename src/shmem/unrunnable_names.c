/*-------------------------------------------------------------------------
 *
 * unrunnable_names.c
 *		Track which workers have recently released or run the jobs with a name.
 *
 * Workers don't register their handlers, so problems() infers from these records whether all of a
 * queue's workers lack a handler, only some do, or the cause has been fixed. We track a name once a
 * worker has released one of its jobs as unrunnable. Names are stored as hashes, since a collision
 * can only affect a diagnosis.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "common/hashfn.h"

#include "base/compat.h"
#include "shmem/unrunnable_names.h"

static uint32
hash_string(const char *value)
{
	return value ? hash_bytes((const unsigned char *) value, strlen(value)) : 0;
}

static uint32
hash_text(const text *value)
{
	return value ? hash_bytes((const unsigned char *) VARDATA_ANY(value), VARSIZE_ANY_EXHDR(value))
				 : 0;
}

/* Return a name's entry, or NULL. The caller must hold the slot's mutex. */
static UnrunnableName *
find_entry(QueueSlot *slot, uint32 name_hash)
{
	for (int i = 0; i < slot->num_unrunnable_names; i++)
		if (slot->unrunnable_names[i].name_hash == name_hash)
			return &slot->unrunnable_names[i];
	return NULL;
}

static TimestampTz
last_used_at(const UnrunnableName *entry)
{
	return Max(entry->released.at, entry->ran[0].at);
}

/* Add an entry, evicting the least recently used one if necessary. Requires the mutex. */
static UnrunnableName *
add_entry(QueueSlot *slot, uint32 name_hash)
{
	UnrunnableName *entry = slot->unrunnable_names;

	if (slot->num_unrunnable_names < MAX_UNRUNNABLE_NAMES)
		entry += slot->num_unrunnable_names++;
	else
		for (int i = 1; i < MAX_UNRUNNABLE_NAMES; i++)
			if (last_used_at(&slot->unrunnable_names[i]) < last_used_at(entry))
				entry = &slot->unrunnable_names[i];
	*entry = (UnrunnableName) {.name_hash = name_hash};
	return entry;
}

/* Put a run first, replacing its worker's previous run or the oldest one. Requires the mutex. */
static void
add_run(UnrunnableName *entry, WorkerSighting run)
{
	int i = 0;

	while (i < MAX_RUNNERS_PER_NAME - 1 && entry->ran[i].worker_hash != run.worker_hash)
		i++;
	for (; i > 0; i--)
		entry->ran[i] = entry->ran[i - 1];
	entry->ran[0] = run;
}

/*
 * Record what a worker has done with a job. name and worker can be NULL. A rollback doesn't undo
 * this, because it doesn't change what the worker can run.
 *
 * Running a job that was released also adds its name, which a restart may have made us forget.
 */
void
unrunnable_names_record(QueueSlot *slot, const text *name, const text *worker, NameEvent event,
						TimestampTz now)
{
	uint32 name_hash = hash_text(name);
	WorkerSighting sighting = {hash_text(worker), now};
	UnrunnableName *entry;

	SpinLockAcquire(&slot->mutex);
	entry = find_entry(slot, name_hash);
	if (entry == NULL && event != NAME_RAN)
		entry = add_entry(slot, name_hash);
	if (event == NAME_NO_HANDLER || event == NAME_NO_TRANSACTION)
		entry->released = sighting;
	else if (entry)
		add_run(entry, sighting);
	if (event == NAME_NO_HANDLER && entry->no_handler_since == 0)
		entry->no_handler_since = now;
	SpinLockRelease(&slot->mutex);
}

/* Copy up to MAX_UNRUNNABLE_NAMES entries to "names", and return how many. slot can be NULL. */
int
unrunnable_names_read(QueueSlot *slot, UnrunnableName *names)
{
	int n;

	if (slot == NULL)
		return 0;
	SpinLockAcquire(&slot->mutex);
	n = slot->num_unrunnable_names;
	memcpy(names, slot->unrunnable_names, n * sizeof(UnrunnableName));
	SpinLockRelease(&slot->mutex);
	return n;
}

/* Return a copy of a name's entry, or zeroes if there is none. slot and name can be NULL. */
UnrunnableName
unrunnable_names_find(QueueSlot *slot, const char *name)
{
	uint32 name_hash = hash_string(name);
	UnrunnableName copy = {0};
	const UnrunnableName *entry;

	if (slot == NULL)
		return copy;
	SpinLockAcquire(&slot->mutex);
	if ((entry = find_entry(slot, name_hash)) != NULL)
		copy = *entry;
	SpinLockRelease(&slot->mutex);
	return copy;
}

/* Return a sighting of the named worker, or of an unnamed one if worker is NULL. */
WorkerSighting
worker_sighting(const char *worker, TimestampTz at)
{
	return (WorkerSighting) {hash_string(worker), at};
}

/* Is the report from the process that was seen, rather than a later one with the same name? */
bool
worker_sighting_matches(WorkerSighting sighting, const WorkerReport *report)
{
	return worker_sighting_has_name(sighting, report->name) && report->started_at <= sighting.at;
}

bool
worker_sighting_has_name(WorkerSighting sighting, const char *worker)
{
	return sighting.worker_hash == hash_string(worker);
}
