/*-------------------------------------------------------------------------
 *
 * redrive.c
 *		jobq.redrive(): turns dead letters back into jobs, also for run_now() and unblock_group().
 *
 * The transaction that deletes the row of a dead letter creates the job. So two sessions can
 * redrive the same dead letters at the same time, and each of them gets a part. A call skips dead
 * letters that another transaction has locked.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/stratnum.h"
#include "access/sysattr.h"
#include "access/tableam.h"
#include "access/xact.h"
#include "catalog/pg_collation.h"
#include "executor/executor.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/fmgrprotos.h"
#include "utils/jsonb.h"
#include "utils/memutils.h"
#include "utils/numeric.h"
#include "utils/snapmgr.h"
#include "utils/timestamp.h"

#include "admin/queues.h"
#include "admin/redrive.h"
#include "base/args.h"
#include "base/counters.h"
#include "base/limits.h"
#include "cache/installation.h"
#include "cache/privileges.h"
#include "jobs/event_buffer.h"
#include "jobs/groups/group_lease.h"
#include "jobs/transition.h"
#include "jobs/unique_key.h"
#include "jobs/workflows/outcome.h"
#include "jobs/workflows/signal.h"
#include "jobs/workflows/step.h"
#include "store/store.h"
#include "transaction/queue_drop.h"
#include "transaction/xact.h"

/* A call that redrives dead jobs. */
typedef struct Redrive
{
	QueueInfo *queue;
	StoreTable *dead;
	JobTables tables;
	MemoryContext row; /* reset after each dead letter */
	int64 count;
	int64 limit;
	const text *error_kind; /* NULL: all kinds */
	bool forget_steps;
	int nkeys_taken;        /* number of dead letters that were skipped for their unique keys */
	bool pending;           /* the job that was inserted last must wait for a leaving one */
	TupleTableSlot *locked; /* for store_lock() and store_fetch() */
	Snapshot snapshot;      /* the one in which the dead letters were found */
	const BlockedGroup *blocked; /* for unblock_group(): the ticket of the group; else NULL */
} Redrive;

/* Returns a member of a JSON object, or NULL. */
static JsonbValue *
member(JsonbContainer *object, const char *key)
{
	return getKeyJsonValueFromContainer(object, key, strlen(key), NULL);
}

/* Returns a member that is a string, or NULL. */
static text *
text_member(JsonbContainer *object, const char *key)
{
	JsonbValue *value = member(object, key);

	return value && value->type == jbvString
			   ? cstring_to_text_with_len(value->val.string.val, value->val.string.len)
			   : NULL;
}

static TimestampTz
parse_time(const text *time)
{
	return DatumGetTimestampTz(
		DirectFunctionCall3(timestamptz_in, CStringGetDatum(text_to_cstring(time)),
							ObjectIdGetDatum(InvalidOid), Int32GetDatum(-1)));
}

/*
 * Inserts a failed attempt of a dead letter into jobq_internal.failure. Ignores an element of
 * another form. The job has all its attempts again, so the earlier ones get numbers below 1: the
 * last one gets 0.
 */
static void
restore_failure(int32 queue_id, const Origin *origin, JsonbValue *failure)
{
	JsonbContainer *object;
	JsonbValue *attempt;
	LostLease lease = {0};
	text *at;
	text *started;
	int32 number;

	if (failure->type != jbvBinary || !JsonContainerIsObject(failure->val.binary.data))
		return;
	object = failure->val.binary.data;
	attempt = member(object, "attempt");
	at = text_member(object, "finished_at");
	if (attempt == NULL || attempt->type != jbvNumeric || at == NULL)
		return;
	started = text_member(object, "started_at");
	lease.started = started ? parse_time(started) : 0;
	lease.worker = text_member(object, "worker");
	number =
		DatumGetInt32(DirectFunctionCall1(numeric_int4, NumericGetDatum(attempt->val.numeric)));
	store_failure_insert(&(FailureRow){
		.job_id = origin->job_id,
		.queue_id = queue_id,
		.attempt = number - origin->attempts,
		.at = parse_time(at),
		.error = text_member(object, "error"),
		.lease = started ? &lease : NULL,
	});
}

/* Inserts all failed attempts of a dead letter into jobq_internal.failure. */
static void
restore_failures(int32 queue_id, const Origin *origin, TupleTableSlot *dead)
{
	bool isnull;
	Datum datum = slot_datum(dead, Anum_dead_letter_failures, &isnull);
	Jsonb *failures;

	if (isnull)
		return;
	failures = DatumGetJsonbP(datum);
	if (!JB_ROOT_IS_ARRAY(failures))
		return;
	for (uint32 i = 0; i < JB_ROOT_COUNT(failures); i++)
		restore_failure(queue_id, origin, getIthJsonbValueFromContainer(&failures->root, i));
}

/*
 * Makes the row of the job from that of the dead letter, and fills in *origin. The job has neither
 * its crashes nor the attempts that it got for them. Returns the slot with the new row, which is
 * valid until the next call.
 */
static TupleTableSlot *
revive(Redrive *r, TupleTableSlot *dead, Origin *origin)
{
	TupleTableSlot *job = store_slot(r->tables.job, 0);
	bool isnull;
	Datum headers;

	slot_getallattrs(dead);
	slot_copy(job, Anum_job_id, dead, Anum_dead_letter_id);
	slot_copy(job, Anum_job_created, dead, Anum_dead_letter_created);
	slot_set(job, Anum_job_queue_id, Int32GetDatum(r->queue->id));
	slot_copy(job, Anum_job_max_attempts, dead, Anum_dead_letter_max_attempts);
	slot_copy(job, Anum_job_dependent, dead, Anum_dead_letter_dependent);
	slot_copy(job, Anum_job_left_token, dead, Anum_dead_letter_left_token);
	slot_copy(job, Anum_job_priority, dead, Anum_dead_letter_priority);
	slot_copy(job, Anum_job_timeout, dead, Anum_dead_letter_timeout);
	slot_copy(job, Anum_job_name, dead, Anum_dead_letter_name);
	slot_copy(job, Anum_job_group_key, dead, Anum_dead_letter_group_key);
	slot_copy(job, Anum_job_group_lease, dead, Anum_dead_letter_group_lease);
	slot_copy(job, Anum_job_unique_key, dead, Anum_dead_letter_unique_key);
	if (!r->forget_steps)
		slot_copy(job, Anum_job_awaited, dead, Anum_dead_letter_awaited);
	slot_copy(job, Anum_job_payload, dead, Anum_dead_letter_payload);
	slot_copy(job, Anum_job_enqueued_by, dead, Anum_dead_letter_enqueued_by);
	slot_copy(job, Anum_job_batch, dead, Anum_dead_letter_batch);
	slot_copy(job, Anum_job_cost, dead, Anum_dead_letter_cost);
	slot_set(job, Anum_job_was_dead, BoolGetDatum(true));

	origin->queue = r->queue->name;
	origin->job_id = DatumGetInt64(slot_value(dead, Anum_dead_letter_id));
	origin->attempts = DatumGetInt32(slot_value(dead, Anum_dead_letter_attempt));
	origin->reason = TextDatumGetCString(slot_value(dead, Anum_dead_letter_reason));
	origin->error = NULL; /* it is among the failures */
	origin->died = DatumGetTimestampTz(slot_value(dead, Anum_dead_letter_died));
	headers = slot_datum(dead, Anum_dead_letter_headers, &isnull);
	slot_set(job, Anum_job_headers, transition_origin_headers(headers, isnull, origin));
	return job;
}

/*
 * If the job blocked its group as a dead letter, lets the group continue, and returns the job to
 * its place in the backlog. Returns false if the job needs a new ticket instead, because it did not
 * block a group.
 */
static bool
return_to_backlog(Redrive *r, TupleTableSlot *job)
{
	bool isnull;
	Datum key = slot_datum(job, Anum_job_group_key, &isnull);
	int64 id = DatumGetInt64(slot_value(job, Anum_job_id));
	BlockedGroup blocked = {0};
	BacklogRow row = store_backlog_row(job, 0, 0);

	if (isnull)
		return false;
	if (r->blocked)
		blocked = *r->blocked;
	else if (!group_lease_unblock(r->queue, DatumGetTextPP(key), id, &blocked))
		return false;
	row.group_id = blocked.group_id;
	row.group_seq = blocked.dead_group_seq;
	backlog_put_back(r->queue, DatumGetTextPP(key), &row);
	return true;
}

/*
 * Inserts the row of a job, which is in a slot of store_slot(). Returns false if another job has
 * its unique key, or if the key depends on a transaction that has not ended yet.
 *
 * The keys come in any order, so two calls that wait for each other's keys would deadlock. So only
 * unblock_group(), which has a single job, waits for such a transaction.
 */
static bool
insert_job(Redrive *r, TupleTableSlot *job)
{
	bool inserted = false;
	UniqueWork unique;
	int64 holder;
	text *key;
	int64 id;

	r->pending = false;
	ExecStoreVirtualTuple(job);
	key = slot_text(job, Anum_job_unique_key);
	id = DatumGetInt64(slot_value(job, Anum_job_id));
	if (key == NULL)
	{
		store_insert(r->tables.job, &job, 1);
		return true;
	}
	unique_begin(&unique, r->queue, r->tables.job, r->blocked != NULL);
	unique.redriven = id;
	while (!inserted && unique_is_free(&unique, key, &holder) && unique_lock_traces(&unique))
	{
		CHECK_FOR_INTERRUPTS();
		inserted = unique_insert(&unique, job);
	}
	r->pending = inserted && unique_must_wait(&unique, slot_text(job, Anum_job_group_key));
	unique_end(&unique);
	r->nkeys_taken += !inserted;
	return inserted;
}

/*
 * Turns a dead letter into a job. Returns the slot with the row of the job. Returns NULL if another
 * transaction has locked the dead letter, or if another job has its unique key.
 */
static TupleTableSlot *
take_dead(Redrive *r, TupleTableSlot *dead)
{
	bool plain = slot_attisnull(dead, Anum_dead_letter_unique_key);
	bool no_steps;
	TupleTableSlot *job;
	Origin origin;
	Datum steps;

	if (plain && !store_take(r->dead, &dead->tts_tid, r->snapshot))
		return NULL;
	/* If it has a unique key, it may have to stay a dead letter. So only lock it at first. */
	if (!plain && store_lock(r->dead, &dead->tts_tid, r->snapshot, r->locked, LockTupleExclusive,
							 false) != TM_Ok)
		return NULL;
	job = revive(r, dead, &origin);
	if (!insert_job(r, job) || (!plain && store_delete(r->dead, &dead->tts_tid, true) != TM_Ok))
		return NULL;
	xact_count(r->queue, COUNT_DEAD, -1);
	outcome_revive(r->queue, dead);
	restore_failures(r->queue->id, &origin, dead);
	steps = slot_datum(dead, Anum_dead_letter_steps, &no_steps);
	if (!no_steps && !r->forget_steps)
		steps_restore(r->queue, origin.job_id, steps);
	if (!slot_attisnull(dead, Anum_dead_letter_log))
		steps_restore_log(r->queue, origin.job_id, slot_value(dead, Anum_dead_letter_log));
	signals_redrive(r->queue, origin.job_id, r->forget_steps);
	return job;
}

/* Redrives a dead letter, if this is possible. */
static void
redrive_row(Redrive *r, TupleTableSlot *dead)
{
	MemoryContext caller = MemoryContextSwitchTo(r->row);
	TupleTableSlot *job;

	CHECK_FOR_INTERRUPTS();
	job = take_dead(r, dead);
	if (job)
	{
		event_job(r->queue, EVENT_WAITING, job, 0, EVENT_NO_DELAY, NULL);
		if (r->pending || !return_to_backlog(r, job))
			transition_requeue(&r->tables, r->queue, job, 0, r->pending ? DT_NOEND : r->tables.now);
	}
	r->count += job != NULL;
	MemoryContextSwitchTo(caller);
	MemoryContextReset(r->row);
}

/*
 * Redrives the oldest dead letters of the queue, or those with a certain kind of error that died
 * first. Leaves out those that are outdated.
 */
static void
redrive_oldest(Redrive *r)
{
	const text *error_kind = r->error_kind;
	ScanKeyData keys[2];
	StoreScan scan;

	ScanKeyInit(&keys[0], 1, BTEqualStrategyNumber, F_INT4EQ, Int32GetDatum(r->queue->id));
	ScanKeyInit(&keys[1], 2, BTEqualStrategyNumber, F_TEXTEQ, PointerGetDatum(error_kind));
	store_scan_begin(&scan, r->dead,
					 error_kind ? INDEX_DEAD_LETTER_ERROR : INDEX_DEAD_LETTER_QUEUE_ID, r->snapshot,
					 keys, error_kind ? 2 : 1);
	while (r->count < r->limit && store_scan_next(&scan))
	{
		CHECK_FOR_INTERRUPTS();
		if (!slot_flag(scan.slot, Anum_dead_letter_outdated))
			redrive_row(r, scan.slot);
	}
	store_scan_end(&scan);
}

/*
 * Returns true if a dead letter is outdated, and another transaction has changed it after the
 * snapshot of the caller's statement. The statement may have chosen it because it was not outdated.
 */
static bool
outdated_unseen(Redrive *r, TupleTableSlot *dead)
{
	bool isnull;
	Datum xmin;

	if (!slot_flag(dead, Anum_dead_letter_outdated))
		return false;
	xmin = slot_getsysattr(dead, MinTransactionIdAttributeNumber, &isnull);
	return !TransactionIdIsCurrentTransactionId(DatumGetTransactionId(xmin)) &&
		   !table_tuple_satisfies_snapshot(r->dead->rel, dead, GetActiveSnapshot());
}

static bool
has_error_kind(TupleTableSlot *dead, const text *error_kind)
{
	return DatumGetBool(DirectFunctionCall2Coll(
		texteq, C_COLLATION_OID, PointerGetDatum(store_error_kind(store_dead_error(dead))),
		PointerGetDatum(error_kind)));
}

/* Redrives the dead letter with this id, if it belongs to the queue and has the kind of error. */
static void
redrive_id(Redrive *r, int64 id)
{
	StoreScan scan;

	/* An earlier job of the call may have taken the key of this one, and so changed its row. */
	store_snapshot_done(r->snapshot);
	r->snapshot = store_snapshot();
	store_scan_id(&scan, r->dead, INDEX_DEAD_LETTER_PKEY, r->snapshot, id);
	if (store_scan_next(&scan) &&
		DatumGetInt32(slot_value(scan.slot, Anum_dead_letter_queue_id)) == r->queue->id &&
		(!r->error_kind || has_error_kind(scan.slot, r->error_kind)) &&
		!outdated_unseen(r, scan.slot))
		redrive_row(r, scan.slot);
	store_scan_end(&scan);
}

/* Prepares a Redrive, with its snapshot. redrive_end() must follow. */
static void
redrive_begin(Redrive *r, QueueInfo *queue, int64 limit, const BlockedGroup *blocked)
{
	memset(r, 0, sizeof(*r));
	r->queue = queue;
	r->limit = limit;
	r->blocked = blocked;
	r->dead = store_open(TABLE_DEAD_LETTER);
	r->locked = store_read_slot(r->dead);
	transition_begin(&r->tables);
	/* These tables and their slots must outlive the memory context of a row. */
	(void) store_slot(r->tables.job, 0);
	(void) store_slot(store_open_once(&r->tables.ready, TABLE_READY), 0);
	(void) store_slot(store_open_once(&r->tables.delayed, TABLE_DELAYED), 0);
	store_make_read_slot(r->tables.job);
	store_make_read_slot(r->tables.ready);
	store_make_read_slot(r->tables.delayed);
	r->row = AllocSetContextCreate(CurrentMemoryContext, "jobq redrive", ALLOCSET_DEFAULT_SIZES);
	r->snapshot = store_snapshot();
}

static void
redrive_end(Redrive *r)
{
	store_snapshot_done(r->snapshot);
	transition_end(&r->tables);
	ExecDropSingleTupleTableSlot(r->locked);
	store_close(r->dead);
	MemoryContextDelete(r->row);
}

/*
 * Redrives the dead letter that blocks a group. blocked is the ticket of the group, which the
 * caller has taken from jobq_internal.blocked_group. Returns false if another transaction has
 * locked the dead letter.
 */
bool
redrive_blocked_group(QueueInfo *queue, const BlockedGroup *blocked)
{
	Redrive r;

	redrive_begin(&r, queue, 1, blocked);
	redrive_id(&r, blocked->dead_job);
	redrive_end(&r);
	return r.count > 0;
}

/* Keeps a queue from being dropped before the jobs are committed. Returns false if it is gone. */
static bool
lock_queue(const QueueInfo *queue)
{
	queue_drop_lock(queue->id, ShareLock);
	return queue_by_id(queue->id) != NULL;
}

/*
 * Redrives those of n jobs whose status is NULL, whatever their queues are. The caller has found
 * them dead, and has checked its privileges. Sets their status to "ok", to "key_taken", or to
 * "locked" if another transaction has locked or just changed the dead letter.
 */
void
redrive_jobs(const int64 *ids, const char **statuses, int n)
{
	Redrive r;

	redrive_begin(&r, NULL, n, NULL);
	for (int i = 0; i < n; i++)
	{
		CHECK_FOR_INTERRUPTS();
		if (statuses[i])
			continue;
		r.count = r.nkeys_taken = 0;
		if (store_fetch(r.dead, INDEX_DEAD_LETTER_PKEY, r.snapshot, ids[i], r.locked))
		{
			r.queue = queue_by_id(DatumGetInt32(slot_value(r.locked, Anum_dead_letter_queue_id)));
			if (r.queue && lock_queue(r.queue))
				redrive_id(&r, ids[i]);
		}
		statuses[i] = r.count > 0 ? "ok" : r.nkeys_taken > 0 ? "key_taken" : "locked";
	}
	redrive_end(&r);
}

#define DEFAULT_MAX_JOBS 1000

/*
 * redrive(queue, job_ids, error_kind, max_jobs, keep_steps): turns up to max_jobs dead letters back
 * into jobs, and returns their number. By default, it takes the oldest. The jobs keep their ids
 * and failures, and with keep_steps their finished steps. They are ready, have all their attempts
 * again, and do not expire any more. Their headers say where they died. Skips dead letters that
 * another transaction has locked, and those whose unique key another job has or is about to get.
 *
 * A search that finds nothing gives null, '{}' or '{NULL}', and none of them must mean "all". So
 * the default of job_ids is '[0:0]={0}', an array that no aggregate or driver makes. That of
 * error_kind is '@any', because no kind of error has a word with an @.
 *
 * Errors: 42501, 42704 queue; 22004; 22023 max_jobs out of range.
 */
PG_FUNCTION_INFO_V1(jobq_redrive);
Datum
jobq_redrive(PG_FUNCTION_ARGS)
{
	DbSlot *db = call_check("redrive", CALL_WRITES);
	int n = 0;
	int64 *ids = arg_id_set(fcinfo, 1, "job_ids", &n);
	bool any_id = n == 1 && ids[0] == 0 && ARR_LBOUND(PG_GETARG_ARRAYTYPE_P(1))[0] == 0;
	QueueInfo *queue;
	int32 max_jobs;
	Redrive r;

	arg_not_null(fcinfo, 0, "queue");
	max_jobs = arg_int32_range(fcinfo, 3, "max_jobs", Max(n, DEFAULT_MAX_JOBS), 1, JOBQ_MAX_MANY);
	queue = privileges_queue_arg(fcinfo, 0, PRIVILEGE_MANAGE);
	if (PG_ARGISNULL(2))
		PG_RETURN_INT64(0);

	xact_call_begin(db);
	if (!lock_queue(queue))
		queue_not_found(PG_GETARG_TEXT_PP(0));
	redrive_begin(&r, queue, max_jobs, NULL);
	r.forget_steps = !PG_ARGISNULL(4) && !PG_GETARG_BOOL(4);
	if (strcmp(text_to_cstring(PG_GETARG_TEXT_PP(2)), "@any") != 0)
		r.error_kind = PG_GETARG_TEXT_PP(2);
	if (any_id)
		redrive_oldest(&r);
	else
		for (int i = 0; i < n && r.count < r.limit; i++)
		{
			CHECK_FOR_INTERRUPTS();
			redrive_id(&r, ids[i]);
		}
	redrive_end(&r);
	if (r.nkeys_taken > 0)
		ereport(WARNING,
				(errmsg("some dead jobs were not redriven because their unique keys are in "
						"use (%d skipped)",
						r.nkeys_taken),
				 errhint("Call jobq.redrive() again after the jobs holding those keys have "
						 "finished.")));
	xact_call_end(false);
	PG_RETURN_INT64(r.count);
}
