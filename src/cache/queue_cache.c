/*-------------------------------------------------------------------------
 *
 * queue_cache.c
 *		Per-session cache of queue settings.
 *
 * A queue is loaded from jobq_internal.queue on first use, and reloaded after
 * installation_generation changes. Its QueueInfo stays at the same address for the life of the
 * session, so callers can safely hold on to the pointer.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/genam.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "common/hashfn.h"
#include "miscadmin.h"
#include "storage/bufmgr.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/hsearch.h"
#include "utils/inval.h"
#include "utils/memutils.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"

#include "base/args.h"
#include "base/clock.h"
#include "base/counters.h"
#include "base/event_kind.h"
#include "base/json_size.h"
#include "base/limits.h"
#include "base/utf8.h"
#include "cache/installation.h"
#include "cache/queue_cache.h"
#include "cache/spi.h"

/* Columns of jobq_internal.queue. These must match the extension script. */
enum
{
	Anum_queue_id = 1,
	Anum_queue_name,
	Anum_queue_owner,
	Anum_queue_paused,
	Anum_queue_max_attempts,
	Anum_queue_lease,
	Anum_queue_timeout,
	Anum_queue_backoff,
	Anum_queue_backoff_base,
	Anum_queue_backoff_cap,
	Anum_queue_concurrency,
	Anum_queue_rate_limit,
	Anum_queue_rate_interval,
	Anum_queue_rate_burst,
	Anum_queue_keep_completed,
	Anum_queue_keep_dead,
	Anum_queue_dead_letter_queue,
	Anum_queue_max_payload_bytes,
	Anum_queue_notify,
	Anum_queue_on_retry,
	Anum_queue_on_dead,
	Anum_queue_group_rate_limit,
	Anum_queue_group_rate_interval,
	Anum_queue_group_lease,
	Anum_queue_isolate_above,
	Anum_queue_created,
	Anum_queue_events,
	Anum_queue_alert_dead,
	Anum_queue_alert_dead_interval,
	Anum_queue_limit_name,
	Anum_queue_aging,
	Anum_queue_on_crash,
	Anum_queue_keep_payload,
	Anum_queue_group_concurrency,
	Anum_queue_commands,
	Natts_queue = Anum_queue_commands
};

/* Access a column of a tuple that has been deformed into v (values) and n (null flags). */
#define COLUMN(col) v[Anum_queue_##col - 1], n[Anum_queue_##col - 1]
#define VALUE(col) v[Anum_queue_##col - 1]

/*
 * How long a claim sleeps if a settings change has committed, but its cache invalidation message
 * hasn't arrived yet.
 */
#define INVALIDATION_WAIT_USECS 100

typedef struct QueueNameEntry
{
	char name[JOBQ_MAX_QUEUE_NAME + 1]; /* hash key */
	QueueInfo *queue;
} QueueNameEntry;

static HTAB *queues_by_id = NULL;
static HTAB *queues_by_name = NULL;
static uint32 cache_generation = 0; /* installation_generation that the cache is valid for */

/* Mark all cached queues for reloading if an invalidation has arrived since they were loaded. */
static void
invalidate_stale_queues(void)
{
	HASH_SEQ_STATUS seq;
	QueueInfo *queue;
	QueueNameEntry *name;

	if (cache_generation == installation_generation)
		return;
	cache_generation = installation_generation;
	if (queues_by_id == NULL)
		return;
	hash_seq_init(&seq, queues_by_id);
	while ((queue = hash_seq_search(&seq)) != NULL)
		queue->exists = false;
	hash_seq_init(&seq, queues_by_name);
	while ((name = hash_seq_search(&seq)) != NULL)
		hash_search(queues_by_name, name->name, HASH_REMOVE, NULL);
}

/* Convert an interval to microseconds, or return default_value if it is null. */
static int64
interval_or_default(Datum datum, bool isnull, int64 default_value)
{
	if (isnull)
		return default_value;
	return interval_to_usecs(DatumGetIntervalP(datum), "interval", PG_INT64_MIN, PG_INT64_MAX);
}

/* Convert a name to a BackoffKind. Returns -1 if the name is unrecognized. */
int
queue_parse_backoff(const char *name)
{
	static const char *const names[] = {"fixed", "linear", "exponential", "exponential_jitter"};

	for (int i = 0; i < lengthof(names); i++)
		if (strcmp(name, names[i]) == 0)
			return i;
	return -1;
}

/* Convert a name to a CrashPolicy. Returns -1 if the name is unrecognized. */
int
queue_parse_on_crash(const char *name)
{
	static const char *const names[] = {"auto", "retry", "fail"};

	for (int i = 0; i < lengthof(names); i++)
		if (strcmp(name, names[i]) == 0)
			return i;
	return -1;
}

static inline bool
slot_belongs_to(const QueueSlot *slot, int32 queue_id)
{
	return slot->queue_id == queue_id && slot->db_oid == MyDatabaseId;
}

/*
 * Iterate over the slots of all queues that share this queue's limits, including its own slot.
 * Initialize *position to 0 before the first call. Returns NULL when there are no more slots.
 * Cannot fail.
 */
QueueSlot *
queue_next_limit_member(const QueueInfo *queue, int *position)
{
	if (queue->limit_name_hash == 0)
		return (*position)++ == 0 ? queue->slot : NULL;
	while (*position < queue->num_limit_members)
	{
		const SharedLimitMember *member = &queue->limit_members[(*position)++];

		if (member->slot && slot_belongs_to(member->slot, member->queue_id))
			return member->slot;
	}
	return NULL;
}

/* Hash the name of a shared limit. Never returns 0, which means "not shared". */
static uint64
hash_limit_name(const text *name)
{
	return Max(DatumGetUInt64(hash_any_extended((unsigned char *) VARDATA_ANY(name),
												VARSIZE_ANY_EXHDR(name), 0)),
			   1);
}

/*
 * If rate_burst isn't set, allow a burst of this many microseconds' worth of the rate limit. With a
 * burst of 1, a late claim could never make up for lost time, and a worker would get only one job
 * per round trip.
 */
#define DEFAULT_BURST_USECS INT64CONST(20000)

/* Build a RateLimit from a deformed jobq_internal.queue tuple. */
static RateLimit
rate_from_row(const Datum *v, const bool *n)
{
	int32 limit = n[Anum_queue_rate_limit - 1] ? 0 : DatumGetInt32(VALUE(rate_limit));
	int64 interval = interval_or_default(COLUMN(rate_interval), USECS_PER_SEC);
	int64 burst = n[Anum_queue_rate_burst - 1] ? limit * DEFAULT_BURST_USECS / Max(interval, 1)
											   : DatumGetInt32(VALUE(rate_burst));

	return rate_make(limit, interval, Min(Max(burst, 1), PG_INT32_MAX));
}

/*
 * Merge one queue's rate limit into a shared limit. The shared limit uses the highest rate, the
 * largest burst and the shortest maximum wait among its queues.
 */
static void
merge_shared_rate(RateLimit *shared, RateLimit rate)
{
	if (rate.usecs_per_unit == 0)
		return;
	if (shared->usecs_per_unit == 0)
		*shared = rate;
	shared->usecs_per_unit = Min(shared->usecs_per_unit, rate.usecs_per_unit);
	shared->max_wait_usecs = Min(shared->max_wait_usecs, rate.max_wait_usecs);
	shared->burst = Max(shared->burst, rate.burst);
}

/* Add the queue with the given ID to queue->limit_members. */
static void
add_limit_member(QueueInfo *queue, int32 id)
{
	QueueSlot *slot = shmem_get_queue_slot(MyDatabaseId, installation_extension_oid(false), id);
	Size size = (queue->num_limit_members + 1) * sizeof(SharedLimitMember);

	queue->limit_members = queue->limit_members ? repalloc(queue->limit_members, size)
												: MemoryContextAlloc(CacheMemoryContext, size);
	queue->limit_members[queue->num_limit_members++] =
		(SharedLimitMember) {.queue_id = id, .slot = slot};
	queue->lacks_slot |= slot == NULL;
}

/* Find all queues that share this queue's limits, and compute their shared rate limit. */
static void
read_limit_members(QueueInfo *queue, Relation rel, Snapshot snapshot)
{
	SysScanDesc scan;
	HeapTuple tuple;
	Datum *v;
	bool *n;

	queue->num_limit_members = 0;
	queue->lacks_slot = queue->slot == NULL;
	queue->rates[RATE_SHARED] = (RateLimit) {0};
	if (queue->limit_name_hash == 0)
		return;
	v = palloc(RelationGetDescr(rel)->natts * sizeof(Datum));
	n = palloc(RelationGetDescr(rel)->natts * sizeof(bool));
	scan = systable_beginscan(rel, InvalidOid, false, snapshot, 0, NULL);
	while (HeapTupleIsValid(tuple = systable_getnext(scan)))
	{
		heap_deform_tuple(tuple, RelationGetDescr(rel), v, n);
		if (n[Anum_queue_limit_name - 1] ||
			hash_limit_name(DatumGetTextPP(VALUE(limit_name))) != queue->limit_name_hash)
			continue;
		add_limit_member(queue, DatumGetInt32(VALUE(id)));
		merge_shared_rate(&queue->rates[RATE_SHARED], rate_from_row(v, n));
	}
	systable_endscan(scan);
	pfree(v);
	pfree(n);
}

/*
 * Copy the limit settings into the slot of every queue that shares the limit. They are used there
 * to decide which sessions to wake when a job finishes. Uncommitted settings are not published,
 * because the waiting sessions can't see them yet.
 */
static void
publish_limit_settings(const QueueInfo *queue)
{
	QueueSlot *slot;

	if (installation_has_changed_settings())
		return;
	for (int i = 0; (slot = queue_next_limit_member(queue, &i)) != NULL;)
	{
		slot->concurrency_limited = queue->concurrency > 0 || queue->limit_name_hash != 0;
		slot->limit_name_hash = queue->limit_name_hash;
	}
}

/*
 * Load a queue's cool-down state. Queue-wide cool-downs sort first in the index, so we can stop at
 * the first group cool-down.
 */
static void
read_cool_downs(QueueInfo *queue, Snapshot snapshot)
{
	Relation rel = installation_open_table(TABLE_COOL_DOWN, AccessShareLock);
	bool indexed = RelationGetNumberOfBlocks(rel) > 0; /* don't open an empty table's index */
	TimestampTz until = 0;
	bool is_group_row = false;
	SysScanDesc scan;
	ScanKeyData key;
	HeapTuple tuple;

	ScanKeyInit(&key, Anum_cool_down_queue_id, BTEqualStrategyNumber, F_INT4EQ,
				Int32GetDatum(queue->id));
	scan =
		systable_beginscan(rel, indexed ? installation_index_oid(TABLE_COOL_DOWN, 0) : InvalidOid,
						   indexed, snapshot, 1, &key);
	while (!is_group_row && HeapTupleIsValid(tuple = systable_getnext(scan)))
	{
		TupleDesc desc = RelationGetDescr(rel);
		bool isnull;
		Datum group_key = heap_getattr(tuple, Anum_cool_down_group_key, desc, &isnull);
		Datum time = heap_getattr(tuple, Anum_cool_down_until, desc, &isnull);

		is_group_row = VARSIZE_ANY_EXHDR(DatumGetTextPP(group_key)) > 0;
		if (!is_group_row)
			until = Max(until, DatumGetTimestampTz(time));
	}
	systable_endscan(scan);
	table_close(rel, AccessShareLock);
	queue->cool_down_until = until;
	queue->has_group_cool_downs = is_group_row;
}

static void
set_owner(QueueInfo *queue, const RoleRef *owner)
{
	RoleRef *old = queue->owner;

	queue->owner = memcpy(MemoryContextAlloc(CacheMemoryContext, VARSIZE_ANY(owner)), owner,
						  VARSIZE_ANY(owner));
	if (old)
		pfree(old);
}

/* Tell the launcher which role a command queue's processes should connect as. */
static void
publish_command_role(const QueueInfo *queue)
{
	Oid role = role_ref_oid(queue->owner);

	SpinLockAcquire(&queue->slot->mutex);
	queue->slot->commands.kind = queue->commands;
	queue->slot->commands.role = role;
	SpinLockRelease(&queue->slot->mutex);
}

/* Create or refresh a queue's cache entry from its jobq_internal.queue tuple. */
static QueueInfo *
cache_queue(Relation rel, Snapshot snapshot, HeapTuple tuple)
{
	TupleDesc desc = RelationGetDescr(rel);
	Datum *v = palloc(desc->natts * sizeof(Datum));
	bool *n = palloc(desc->natts * sizeof(bool));
	QueueInfo *queue;
	QueueNameEntry *name;
	bool found;
	int32 id;

	heap_deform_tuple(tuple, desc, v, n);
	id = DatumGetInt32(VALUE(id));
	queue = hash_search(queues_by_id, &id, HASH_ENTER, &found);
	if (!found)
		memset((char *) queue + sizeof(int32), 0, sizeof(QueueInfo) - sizeof(int32));
	text_to_cstring_buffer(DatumGetTextPP(VALUE(name)), queue->name, sizeof(queue->name));
	set_owner(queue, PG_DETOAST_DATUM_PACKED(VALUE(owner)));
	queue->commands = n[Anum_queue_commands - 1] ? COMMANDS_NONE : DatumGetChar(VALUE(commands));
	queue->paused = DatumGetBool(VALUE(paused));
	queue->notify = DatumGetBool(VALUE(notify));
	queue->max_attempts = DatumGetInt32(VALUE(max_attempts));
	queue->lease = interval_or_default(COLUMN(lease), 0);
	queue->timeout = interval_or_default(COLUMN(timeout), 0);
	queue->backoff = queue_parse_backoff(TextDatumGetCString(VALUE(backoff)));
	queue->backoff_base = interval_or_default(COLUMN(backoff_base), 0);
	queue->backoff_cap = interval_or_default(COLUMN(backoff_cap), PG_INT64_MAX);
	queue->keep_completed = interval_or_default(COLUMN(keep_completed), 0);
	queue->predates_restart = DatumGetTimestampTz(VALUE(created)) < jobq_shared->started_at;
	queue->keep_payload = DatumGetBool(VALUE(keep_payload));
	queue->dead_letter_queue =
		n[Anum_queue_dead_letter_queue - 1] ? 0 : DatumGetInt32(VALUE(dead_letter_queue));
	queue->max_payload_bytes = DatumGetInt32(VALUE(max_payload_bytes));
	queue->group_concurrency =
		n[Anum_queue_group_concurrency - 1] ? 0 : DatumGetInt32(VALUE(group_concurrency));
	queue->pass_on_retry =
		queue_is_parallel(queue) || strcmp(TextDatumGetCString(VALUE(on_retry)), "pass") == 0;
	queue->skip_on_dead =
		queue_is_parallel(queue) || strcmp(TextDatumGetCString(VALUE(on_dead)), "skip") == 0;
	queue->group_rate_interval = interval_or_default(COLUMN(group_rate_interval), USECS_PER_SEC);
	queue->group_rate_limit =
		n[Anum_queue_group_rate_limit - 1] ? 0 : DatumGetInt32(VALUE(group_rate_limit));
	queue->group_lease = interval_or_default(COLUMN(group_lease), 0);
	queue->isolate_above =
		n[Anum_queue_isolate_above - 1] ? 0 : DatumGetInt32(VALUE(isolate_above));
	queue->events =
		n[Anum_queue_events - 1] ? 0 : event_mask_from_names(DatumGetArrayTypeP(VALUE(events)));
	queue->alert_dead = n[Anum_queue_alert_dead - 1] ? 0 : DatumGetInt32(VALUE(alert_dead));
	queue->alert_dead_interval = interval_or_default(COLUMN(alert_dead_interval), 0);
	queue->concurrency = n[Anum_queue_concurrency - 1] ? 0 : DatumGetInt32(VALUE(concurrency));
	queue->rate_limit = n[Anum_queue_rate_limit - 1] ? 0 : DatumGetInt32(VALUE(rate_limit));
	queue->rates[RATE_PER_QUEUE] = rate_from_row(v, n);
	queue->limit_name_hash =
		n[Anum_queue_limit_name - 1] ? 0 : hash_limit_name(DatumGetTextPP(VALUE(limit_name)));
	queue->aging = DatumGetBool(VALUE(aging));
	queue->on_crash = queue_parse_on_crash(TextDatumGetCString(VALUE(on_crash)));
	queue->has_group_settings = installation_table_has_rows(TABLE_GROUP_SETTING, id);
	read_cool_downs(queue, snapshot);
	queue->slots_freed_seen = pg_atomic_read_u32(&jobq_shared->num_slots_freed);
	queue->slot = shmem_get_queue_slot(MyDatabaseId, installation_extension_oid(false), id);
	read_limit_members(queue, rel, snapshot);
	publish_limit_settings(queue);
	if (queue->commands && queue->slot)
		publish_command_role(queue);
	queue->exists = true;
	queue->generation++;

	name = hash_search(queues_by_name, queue->name, HASH_ENTER, &found);
	name->queue = queue;
	pfree(v);
	pfree(n);
	return queue;
}

/*
 * Look up a queue in jobq_internal.queue by ID or by name, and cache it. Returns NULL if no
 * matching row is visible to the latest snapshot.
 */
static QueueInfo *
load_queue(int index, int attnum, RegProcedure procedure, Datum value)
{
	Relation rel;
	Snapshot snapshot;
	SysScanDesc scan;
	ScanKeyData key;
	HeapTuple tuple;
	QueueInfo *queue = NULL;

	if (queues_by_id == NULL)
	{
		HASHCTL info = {.keysize = JOBQ_MAX_QUEUE_NAME + 1,
						.entrysize = sizeof(QueueNameEntry),
						.hcxt = CacheMemoryContext};

		queues_by_name =
			hash_create("jobq queues by name", 64, &info, HASH_ELEM | HASH_STRINGS | HASH_CONTEXT);
		info.keysize = sizeof(int32);
		info.entrysize = sizeof(QueueInfo);
		queues_by_id =
			hash_create("jobq queues by id", 64, &info, HASH_ELEM | HASH_BLOBS | HASH_CONTEXT);
	}
	rel = installation_open_table(TABLE_QUEUE, AccessShareLock);
	if (RelationGetDescr(rel)->natts < Natts_queue)
		elog(ERROR,
			 "jobq_internal.queue has %d columns instead of"
			 " %d",
			 RelationGetDescr(rel)->natts, Natts_queue);
	ScanKeyInit(&key, attnum, BTEqualStrategyNumber, procedure, value);
	snapshot = RegisterSnapshot(GetLatestSnapshot());
	scan = systable_beginscan(rel, installation_index_oid(TABLE_QUEUE, index), true, snapshot, 1,
							  &key);
	tuple = systable_getnext(scan);
	if (HeapTupleIsValid(tuple))
		queue = cache_queue(rel, snapshot, tuple);
	systable_endscan(scan);
	UnregisterSnapshot(snapshot);
	table_close(rel, AccessShareLock);
	return queue;
}

/*
 * Make sure that a cached queue's slot pointer is up to date. Returns the queue, or NULL if it has
 * been dropped.
 *
 * Dropping a queue frees its slot before the invalidation reaches us, so reload the queue if the
 * slot no longer belongs to it. Also reload if we failed to get a slot earlier and one has been
 * freed since.
 */
static QueueInfo *
revalidate_slot(QueueInfo *queue)
{
	bool slot_is_valid = queue->slot == NULL || slot_belongs_to(queue->slot, queue->id);

	if (slot_is_valid && !queue_should_retry_slot_alloc(queue))
		return queue;
	queue->exists = false;
	return load_queue(0, Anum_queue_id, F_INT4EQ, Int32GetDatum(queue->id));
}

/* Look up a queue by name. Returns NULL if it does not exist. */
QueueInfo *
queue_find(const text *name)
{
	char key[JOBQ_MAX_QUEUE_NAME + 1];
	QueueInfo *queue = NULL;

	invalidate_stale_queues();
	if (VARSIZE_ANY_EXHDR(name) <= JOBQ_MAX_QUEUE_NAME)
	{
		QueueNameEntry *entry = NULL;

		memset(key, 0, sizeof(key));
		memcpy(key, VARDATA_ANY(name), VARSIZE_ANY_EXHDR(name));
		if (queues_by_name)
			entry = hash_search(queues_by_name, key, HASH_FIND, NULL);
		queue = entry ? revalidate_slot(entry->queue)
					  : load_queue(1, Anum_queue_name, F_TEXTEQ, PointerGetDatum(name));
	}
	return queue;
}

/* Raise 42704 to report that the named queue does not exist. */
void
queue_not_found_error(const text *name)
{
	queue_not_found_error_with_hint(name, "Create the queue with jobq.create_queue(), or check the "
										  "name in the jobq.queues view. Queue names are "
										  "case-sensitive.");
}

void
queue_not_found_error_with_hint(const text *name, const char *hint)
{
	int length = utf8_clip(VARDATA_ANY(name), VARSIZE_ANY_EXHDR(name), JOBQ_MAX_QUEUE_NAME);

	ereport(ERROR, (errcode(ERRCODE_UNDEFINED_OBJECT),
					errmsg("queue \"%.*s\" does not exist", length, VARDATA_ANY(name)),
					errhint("%s", hint)));
}

/* Like queue_find(), but raises 42704 if the queue does not exist. */
QueueInfo *
queue_by_name(const text *name)
{
	QueueInfo *queue = queue_find(name);

	if (queue == NULL)
		queue_not_found_error(name);
	return queue;
}

/* Raise 42809 if the queue runs SQL commands. action completes the message "cannot ...". */
void
queue_reject_commands(const QueueInfo *queue, const char *action)
{
	if (queue && queue->commands)
		ereport(ERROR, (errcode(ERRCODE_WRONG_OBJECT_TYPE),
						errmsg("cannot %s queue \"%s\", because it runs SQL commands", action,
							   queue->name),
						queue->commands == COMMANDS_ONE_OFF
							? errhint("Use jobq.enqueue_sql(). The server runs the jobs itself.")
							: errhint("Use jobq.schedule_sql() and jobq.unschedule(). The server "
									  "runs the jobs itself.")));
}

/* Look up a queue by ID. Returns NULL if it does not exist. */
QueueInfo *
queue_by_id(int32 id)
{
	QueueInfo *queue = NULL;

	invalidate_stale_queues();
	if (queues_by_id)
		queue = hash_search(queues_by_id, &id, HASH_FIND, NULL);
	if (queue == NULL || !queue->exists)
		queue = load_queue(0, Anum_queue_id, F_INT4EQ, Int32GetDatum(id));
	else
		queue = revalidate_slot(queue);
	return queue;
}

/*
 * Refresh a queue's settings at the start of a claim. The claim can then use queue_is_stale() to
 * detect concurrent changes. Returns false if the queue has been dropped.
 */
bool
queue_begin_claim(QueueInfo *queue)
{
	uint64 nfinished = settings_commits_num_finished();

	if (nfinished != queue->settings_commits_seen)
	{
		pg_read_barrier();
		AcceptInvalidationMessages();
		if (queue_by_id(queue->id) == NULL)
			return false;
		queue->settings_commits_seen = nfinished;
	}
	else if (queue->stale)
		pg_usleep(INVALIDATION_WAIT_USECS);
	queue->stale = false;
	return true;
}

/*
 * Set *ids to an array of all queue IDs in ascending order, allocated in the given memory context.
 * Returns the number of queues.
 */
int
queue_list_ids(MemoryContext context, int32 **ids)
{
	static SpiStatement statement = {.sql = "SELECT id FROM jobq_internal.queue ORDER BY id",
									 .expected = SPI_OK_SELECT};
	SpiScope scope;
	bool isnull;
	int n;

	spi_begin(&scope);
	n = (int) spi_run(&statement, NULL, NULL);
	*ids = MemoryContextAlloc(context, Max(n, 1) * sizeof(int32));
	for (int i = 0; i < n; i++)
		(*ids)[i] = DatumGetInt32(spi_value(i, 1, &isnull));
	spi_end(&scope);
	return n;
}

/*
 * Check for a queue with a dirty snapshot, which also sees queues that other transactions are still
 * creating. Like any non-MVCC scan, this can miss a row whose update commits during the scan.
 */
bool
queue_exists_dirty(int32 id)
{
	Relation rel = installation_open_table(TABLE_QUEUE, AccessShareLock);
	SnapshotData dirty;
	ScanKeyData key;
	SysScanDesc scan;
	bool found;

	InitDirtySnapshot(dirty);
	ScanKeyInit(&key, Anum_queue_id, BTEqualStrategyNumber, F_INT4EQ, Int32GetDatum(id));
	scan = systable_beginscan(rel, installation_index_oid(TABLE_QUEUE, 0), true, &dirty, 1, &key);
	found = HeapTupleIsValid(systable_getnext(scan));
	systable_endscan(scan);
	table_close(rel, AccessShareLock);
	return found;
}

/*
 * Validate a JSON argument with json_enforce_limits(), using the queue's size limit. Does nothing
 * if json is NULL. argname is used in error messages.
 */
void
queue_check_json(const QueueInfo *queue, const Jsonb *json, const char *argname)
{
	if (json)
		json_enforce_limits(json, queue->max_payload_bytes, argname, queue->name);
}

/*
 * Return true if a job's result is within the queue's limits. There is always room for
 * {"jobq_dropped": ""}, which a library stores in place of a result that doesn't fit.
 */
bool
queue_accepts_result(const QueueInfo *queue, const Jsonb *result)
{
	return json_check_limits(result, Max(queue->max_payload_bytes, 24)) == JSON_WITHIN_LIMITS;
}
