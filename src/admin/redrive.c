/*-------------------------------------------------------------------------
 *
 * redrive.c
 *		jobq.redrive() and redrive_errors(): turn dead letters back into jobs.
 *
 * The transaction that deletes the row of a dead letter creates the job. So two sessions can
 * redrive the same dead letters at the same time, and each of them gets a part. A call skips dead
 * letters that another transaction has locked.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/stratnum.h"
#include "executor/executor.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/fmgrprotos.h"
#include "utils/jsonb.h"
#include "utils/memutils.h"
#include "utils/numeric.h"
#include "utils/timestamp.h"

#include "admin/queues.h"
#include "admin/redrive.h"
#include "base/args.h"
#include "cache/installation.h"
#include "cache/privileges.h"
#include "jobs/dependency.h"
#include "jobs/event_buffer.h"
#include "jobs/group_lease.h"
#include "jobs/signal.h"
#include "jobs/step.h"
#include "jobs/transition.h"
#include "jobs/unique_key.h"
#include "store/store.h"
#include "transaction/queue_drop.h"
#include "transaction/xact.h"

/* A call that redrives dead letters of the queue from into the queue to. */
typedef struct Redrive
{
	QueueInfo *from;
	QueueInfo *to;
	StoreTable *dead;
	JobTables tables;
	MemoryContext row; /* reset after each dead letter */
	int64 count;
	int64 limit;
	bool forget_steps;
	int64 holder; /* job that has the unique key of a skipped dead letter; 0: none */
	UniqueWork unique;
	TupleTableSlot *locked;      /* for store_lock() */
	Snapshot snapshot;           /* the one in which the dead letters were found */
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
	return DatumGetTimestampTz(DirectFunctionCall3(timestamptz_in,
												   CStringGetDatum(text_to_cstring(time)),
												   ObjectIdGetDatum(InvalidOid), Int32GetDatum(-1)));
}

/*
 * Inserts a failed attempt of a dead letter into jobq.failure. Ignores an element of another form.
 * The job has all its attempts again, so the earlier ones get numbers below 1: the last one gets 0.
 */
static void
restore_failure(const Origin *origin, JsonbValue *failure)
{
	JsonbContainer *object;
	JsonbValue *attempt;
	LostLease lease = {0};
	text *at;
	text *started;

	if (failure->type != jbvBinary || !JsonContainerIsObject(failure->val.binary.data))
		return;
	object = failure->val.binary.data;
	attempt = member(object, "attempt");
	at = text_member(object, "at");
	if (attempt == NULL || attempt->type != jbvNumeric || at == NULL)
		return;
	started = text_member(object, "started");
	lease.started = started ? parse_time(started) : 0;
	lease.worker = text_member(object, "worker");
	store_failure_insert(
		origin->job_id,
		DatumGetInt32(DirectFunctionCall1(numeric_int4, NumericGetDatum(attempt->val.numeric))) -
			origin->attempts,
		parse_time(at), text_member(object, "error"), started ? &lease : NULL);
}

/* Inserts all failed attempts of a dead letter into jobq.failure. */
static void
restore_failures(const Origin *origin, TupleTableSlot *dead)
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
		restore_failure(origin, getIthJsonbValueFromContainer(&failures->root, i));
}

/*
 * Returns true if the job of a dead letter had died before, and was redriven or moved to another
 * queue. Its failures from before then have attempt numbers below 1, and come first.
 */
static bool
died_before(TupleTableSlot *dead)
{
	bool isnull;
	Datum datum = slot_datum(dead, Anum_dead_letter_failures, &isnull);
	JsonbValue *first;
	JsonbValue *attempt;

	if (isnull || !JB_ROOT_IS_ARRAY(DatumGetJsonbP(datum)))
		return false;
	first = getIthJsonbValueFromContainer(&DatumGetJsonbP(datum)->root, 0);
	if (first == NULL || first->type != jbvBinary || !JsonContainerIsObject(first->val.binary.data))
		return false;
	attempt = member(first->val.binary.data, "attempt");
	return attempt && attempt->type == jbvNumeric &&
		   DatumGetInt32(DirectFunctionCall1(numeric_int4, NumericGetDatum(attempt->val.numeric))) <
			   1;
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
	slot_set(job, Anum_job_queue_id, Int32GetDatum(r->to->id));
	slot_set(job, Anum_job_max_attempts,
			 Int32GetDatum(DatumGetInt32(slot_value(dead, Anum_dead_letter_max_attempts)) -
						   slot_count(dead, Anum_dead_letter_crashed_attempts)));
	slot_copy(job, Anum_job_priority, dead, Anum_dead_letter_priority);
	slot_copy(job, Anum_job_timeout, dead, Anum_dead_letter_timeout);
	slot_copy(job, Anum_job_name, dead, Anum_dead_letter_name);
	slot_copy(job, Anum_job_group_key, dead, Anum_dead_letter_group_key);
	slot_copy(job, Anum_job_group_lease, dead, Anum_dead_letter_group_lease);
	slot_copy(job, Anum_job_unique_key, dead, Anum_dead_letter_unique_key);
	(void) slot_datum(dead, Anum_dead_letter_unique_started, &isnull);
	if (!isnull)
		slot_set(job, Anum_job_unique_started, BoolGetDatum(false));
	slot_copy(job, Anum_job_payload, dead, Anum_dead_letter_payload);
	slot_copy(job, Anum_job_enqueued_by, dead, Anum_dead_letter_enqueued_by);
	slot_copy(job, Anum_job_batch, dead, Anum_dead_letter_batch);

	origin->queue = r->from->name;
	origin->job_id = DatumGetInt64(slot_value(dead, Anum_dead_letter_id));
	origin->attempts = DatumGetInt32(slot_value(dead, Anum_dead_letter_attempt));
	origin->reason = TextDatumGetCString(slot_value(dead, Anum_dead_letter_reason));
	origin->error = NULL; /* it is among the failures */
	origin->died = DatumGetTimestampTz(slot_value(dead, Anum_dead_letter_died));
	headers = slot_datum(dead, Anum_dead_letter_headers, &isnull);
	slot_set(job, Anum_job_headers,
			 transition_origin_headers(headers, isnull, !isnull && died_before(dead), origin));
	ExecStoreVirtualTuple(job);
	return job;
}

/*
 * If the job blocked its group as a dead letter, lets the group continue, and returns the job to
 * its place in the backlog. Returns false if the job needs a new ticket instead, because it did not
 * block a group, or goes to another queue.
 */
static bool
return_to_backlog(Redrive *r, TupleTableSlot *job)
{
	bool isnull;
	Datum key = slot_datum(job, Anum_job_group_key, &isnull);
	int64 id = DatumGetInt64(slot_value(job, Anum_job_id));
	BlockedGroup blocked = {0};
	BacklogRow row = {0};

	if (isnull)
		return false;
	if (r->blocked)
		blocked = *r->blocked;
	else if (!group_lease_unblock(r->from, DatumGetTextPP(key), id, &blocked))
		return false;
	if (r->from != r->to)
		return false; /* the group continues without the job */
	row.group_id = blocked.group_id;
	row.group_seq = blocked.dead_group_seq;
	row.job_id = id;
	row.attempt = 0;
	row.priority = DatumGetInt16(slot_value(job, Anum_job_priority));
	row.job_tid = job->tts_tid;
	backlog_put_back(r->to, DatumGetTextPP(key), &row);
	return true;
}

/*
 * Inserts the row of a job with a unique key. Returns false if another job has the key, or if the
 * key depends on a transaction that has not ended yet. Only for unblock_group() does it wait for
 * such a transaction (see redrive_begin()).
 */
static bool
insert_unique(Redrive *r, TupleTableSlot *job)
{
	bool isnull;
	Datum key = slot_datum(job, Anum_job_unique_key, &isnull);
	int64 id = DatumGetInt64(slot_value(job, Anum_job_id));
	bool inserted = false;

	while (!inserted && unique_is_free(&r->unique, DatumGetTextPP(key), id, &r->holder))
		inserted = unique_insert(&r->unique, r->tables.job, job);
	unique_close_scans(&r->unique);
	return inserted;
}

/*
 * Turns the dead letter in the slot of a scan into a job. Returns the slot with the row of the job.
 * Returns NULL if another transaction has locked the dead letter, or if another job has its unique
 * key.
 */
static TupleTableSlot *
take_dead(Redrive *r, TupleTableSlot *dead)
{
	bool plain;
	bool no_steps;
	TupleTableSlot *job;
	Origin origin;
	Datum steps;

	(void) slot_datum(dead, Anum_dead_letter_unique_key, &plain);
	if (plain && !store_take(r->dead, &dead->tts_tid, r->snapshot))
		return NULL;
	/* If it has a unique key, it may have to stay a dead letter. So only lock it at first. */
	if (!plain && store_lock(r->dead, &dead->tts_tid, r->snapshot, r->locked, LockTupleExclusive,
							 false) != TM_Ok)
		return NULL;
	job = revive(r, dead, &origin);
	if (plain)
		store_insert(r->tables.job, &job, 1);
	else if (!insert_unique(r, job) || store_delete(r->dead, &dead->tts_tid, true) != TM_Ok)
		return NULL;
	restore_failures(&origin, dead);
	steps = slot_datum(dead, Anum_dead_letter_steps, &no_steps);
	if (!no_steps && !r->forget_steps)
		steps_restore(r->to, origin.job_id, steps);
	if (r->forget_steps)
		signals_forget(origin.job_id);
	return job;
}

/* Redrives the dead letter in the slot of a scan, if this is possible. */
static void
redrive_row(Redrive *r, TupleTableSlot *dead)
{
	MemoryContext caller;
	TupleTableSlot *job;

	CHECK_FOR_INTERRUPTS();
	if (DatumGetInt32(slot_value(dead, Anum_dead_letter_queue_id)) != r->from->id)
		return;
	caller = MemoryContextSwitchTo(r->row);
	job = take_dead(r, dead);
	MemoryContextSwitchTo(caller);
	if (job == NULL)
	{
		MemoryContextReset(r->row);
		return;
	}
	event_job(r->to, EVENT_WAITING, job, 0, EVENT_NO_DELAY, NULL);
	if (!return_to_backlog(r, job))
		transition_requeue(&r->tables, r->to, job, 0, r->tables.now);
	MemoryContextReset(r->row);
	r->count++;
}

/*
 * Redrives the oldest dead letters of the queue, or those with a certain kind of error that died
 * first. error_kind NULL: all kinds.
 */
static void
redrive_oldest(Redrive *r, Snapshot snapshot, const text *error_kind)
{
	ScanKeyData keys[2];
	StoreScan scan;

	ScanKeyInit(&keys[0], 1, BTEqualStrategyNumber, F_INT4EQ, Int32GetDatum(r->from->id));
	ScanKeyInit(&keys[1], 2, BTEqualStrategyNumber, F_TEXTEQ, PointerGetDatum(error_kind));
	store_scan_begin(&scan, r->dead,
					 error_kind ? INDEX_DEAD_LETTER_ERROR : INDEX_DEAD_LETTER_QUEUE_ID, snapshot,
					 keys, error_kind ? 2 : 1);
	while (r->count < r->limit && store_scan_next(&scan))
		redrive_row(r, scan.slot);
	store_scan_end(&scan);
}

/* Redrives the dead letters with the given ids, if they are in the queue. */
static void
redrive_ids(Redrive *r, Snapshot snapshot, int64 *ids, int n)
{
	for (int i = 0; i < n && r->count < r->limit; i++)
	{
		StoreScan scan;

		store_scan_id(&scan, r->dead, INDEX_DEAD_LETTER_PKEY, snapshot, ids[i]);
		if (store_scan_next(&scan))
			redrive_row(r, scan.slot);
		store_scan_end(&scan);
	}
}

/* Prepares a Redrive. redrive_end() must follow. */
static void
redrive_begin(Redrive *r, QueueInfo *from, QueueInfo *to, int64 limit, const BlockedGroup *blocked)
{
	memset(r, 0, sizeof(*r));
	r->from = from;
	r->to = to;
	/* The dependents of the dead letters will then wait for jobs in another queue. */
	if (to != from)
		dependency_watch(to, false);
	r->limit = limit;
	r->dead = store_open(TABLE_DEAD_LETTER);
	r->locked = store_read_slot(r->dead);
	transition_begin(&r->tables);
	(void) store_slot(r->tables.job, 0); /* The slot must outlive the memory context of a row. */
	/*
	 * The keys come in any order, so two calls that wait for each other's keys would deadlock. Wait
	 * only if there is a single dead letter.
	 */
	unique_begin(&r->unique, to, r->tables.job, blocked != NULL);
	r->blocked = blocked;
	r->row = AllocSetContextCreate(CurrentMemoryContext, "jobq redrive", ALLOCSET_DEFAULT_SIZES);
}

static void
redrive_end(Redrive *r)
{
	xact_count(r->from, COUNT_DEAD, -r->count);
	unique_end(&r->unique);
	transition_end(&r->tables);
	ExecDropSingleTupleTableSlot(r->locked);
	store_close(r->dead);
	MemoryContextDelete(r->row);
}

/*
 * Redrives the dead letter that blocks a group. blocked is the ticket of the group, which the
 * caller has taken from jobq.blocked_group. If this is not possible, returns false, and sets
 * *holder to the job that has the unique key. If *holder is 0, the dead letter is gone, or another
 * transaction has locked it.
 */
bool
redrive_blocked_group(QueueInfo *queue, const BlockedGroup *blocked, int64 *holder)
{
	int64 id = blocked->dead_job;
	Snapshot snapshot;
	Redrive r;

	redrive_begin(&r, queue, queue, 1, blocked);
	snapshot = r.snapshot = store_snapshot();
	redrive_ids(&r, snapshot, &id, 1);
	store_snapshot_done(snapshot);
	redrive_end(&r);
	*holder = r.holder;
	return r.count > 0;
}

/*
 * Does the work of redrive() and redrive_errors(). Their arguments are the same but for the second
 * one, from which the caller has read n ids, or error_kind. n is -1 if there are no ids.
 */
static int64
redrive_call(FunctionCallInfo fcinfo, DbSlot *db, int64 *ids, int n, const text *error_kind)
{
	QueueInfo *from;
	QueueInfo *to;
	Snapshot snapshot;
	Redrive r;

	arg_not_null(fcinfo, 0, "queue");
	if (PG_ARGISNULL(2) || PG_GETARG_INT32(2) < 1 || PG_GETARG_INT32(2) > JOBQ_MAX_MANY)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("max_jobs must be between 1 and %d", JOBQ_MAX_MANY)));

	from = privileges_queue_arg(fcinfo, 0, PRIVILEGE_MANAGE);
	to = PG_ARGISNULL(3) ? from
						 : privileges_queue_arg(fcinfo, 3, PRIVILEGE_ENQUEUE | PRIVILEGE_MANAGE);

	xact_call_begin(db);
	/* The queue that gets the jobs must not be dropped before they are committed. */
	queue_drop_lock(to->id, ShareLock);
	if (queue_by_id(to->id) == NULL)
		queue_not_found(PG_GETARG_TEXT_PP(PG_ARGISNULL(3) ? 0 : 3));
	redrive_begin(&r, from, to, PG_GETARG_INT32(2), NULL);
	r.forget_steps = !PG_ARGISNULL(4) && !PG_GETARG_BOOL(4);
	snapshot = r.snapshot = store_snapshot();
	if (n >= 0)
		redrive_ids(&r, snapshot, ids, n);
	else
		redrive_oldest(&r, snapshot, error_kind);
	store_snapshot_done(snapshot);
	redrive_end(&r);
	xact_call_end(false);
	return r.count;
}

/*
 * redrive(queue, job_ids, max_jobs, to_queue, keep_steps): turns up to max_jobs dead letters back
 * into jobs, and returns their number. job_ids null means the oldest ones. The jobs keep their ids
 * and failures, and with keep_steps their finished steps. They are ready, have all their attempts
 * again, and do not expire any more. Their headers say where they died. Skips dead letters that
 * another transaction has locked, and those whose unique key another job has or is about to get.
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

	PG_RETURN_INT64(redrive_call(fcinfo, db, ids, PG_ARGISNULL(1) ? -1 : n, NULL));
}

/*
 * redrive_errors(queue, error_kind, max_jobs, to_queue, keep_steps): does the same for the dead
 * letters with this kind of error, as list_errors() returns it. Those that died first come first.
 */
PG_FUNCTION_INFO_V1(jobq_redrive_errors);
Datum
jobq_redrive_errors(PG_FUNCTION_ARGS)
{
	DbSlot *db = call_check("redrive_errors", CALL_WRITES);

	arg_not_null(fcinfo, 1, "error_kind");
	PG_RETURN_INT64(redrive_call(fcinfo, db, NULL, -1, PG_GETARG_TEXT_PP(1)));
}
