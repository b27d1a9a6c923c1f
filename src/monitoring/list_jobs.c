/*-------------------------------------------------------------------------
 *
 * list_jobs.c
 *		jobq.list_jobs(): the jobs of a queue in one state, page by page.
 *
 * Each state has an index with its jobs in a useful order. A call walks along this index, and reads
 * the data of the jobs that it returns (job_info.c). page.c limits the walk.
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
#include "utils/memutils.h"
#include "utils/timestamp.h"
#include "utils/tuplestore.h"

#include "base/args.h"
#include "cache/installation.h"
#include "cache/queue_cache.h"
#include "monitoring/job_info.h"
#include "monitoring/page.h"

/* The arguments of list_jobs(). */
enum
{
	ARG_QUEUE,
	ARG_STATE,
	ARG_AFTER,
	ARG_NAME,
	ARG_GROUP_KEY,
	ARG_HAS,
	ARG_ERROR_KIND
};

/* Among the jobs of other queues, a page ends only between two ranges of so many ids or tokens. */
#define FOREIGN_RANGE 1024

/* The functions that begin with list_ say what the numbers of a place mean for their state. */
typedef struct Listing
{
	ListPage p;
	int64 token;         /* of the lease that the call looks at; 0: none */
	TimestampTz created; /* when the last job was created that the call has looked at */

	/* what the jobs must have; NULL: anything */
	const text *name;
	const text *group_key;
	Jsonb *has;
	bool suspended; /* the jobs must be suspended; false: they must not */

	StoreTable *job;
	TupleTableSlot *slot; /* for rows of job */
	MemoryContext row;    /* reset after each job */
} Listing;

/* Columns of a table with jobs: job, dead_letter or history. */
typedef struct JobColumns
{
	int created;
	int name;
	int group_key;
	int payload;
} JobColumns;

static const JobColumns live_columns = {Anum_job_created, Anum_job_name, Anum_job_group_key,
										Anum_job_payload};
static const JobColumns dead_columns = {Anum_dead_letter_created, Anum_dead_letter_name,
										Anum_dead_letter_group_key, Anum_dead_letter_payload};
static const JobColumns history_columns = {Anum_history_created, Anum_history_name,
										   Anum_history_group_key, Anum_history_payload};

/* Returns true if a text column has the value that the caller asks for, if any. */
static bool
has_text(TupleTableSlot *row, int column, const text *value)
{
	return value == NULL || same_text(slot_text(row, column), value);
}

/* Adds a job to the result. The last row of a full page says where the list continues. */
static void
add_job(Listing *l, int64 id)
{
	JobInfo *info = job_info_find_any(id, l->token, l->p.snapshot);
	Datum values[NUM_JOB_COLUMNS + 1];
	bool nulls[NUM_JOB_COLUMNS + 1];

	if (info == NULL)
		return;
	l->p.found++;
	memcpy(values, info->values, sizeof(info->values));
	memcpy(nulls, info->nulls, sizeof(info->nulls));
	nulls[NUM_JOB_COLUMNS] = l->p.found < l->p.max;
	if (l->p.found == l->p.max)
		values[NUM_JOB_COLUMNS] = page_next(&l->p);
	tuplestore_putvalues(l->p.rsinfo->setResult, l->p.rsinfo->setDesc, values, nulls);
	job_info_end(info);
}

/* Looks at the row of a job, and adds the job to the result if it has what the caller asks for. */
static void
look_at_row(Listing *l, int64 id, TupleTableSlot *row, const JobColumns *columns)
{
	MemoryContext caller = MemoryContextSwitchTo(l->row);
	bool no_payload;
	Datum payload = slot_datum(row, columns->payload, &no_payload);

	l->created = DatumGetTimestampTz(slot_value(row, columns->created));
	if (has_text(row, columns->name, l->name) && has_text(row, columns->group_key, l->group_key) &&
		(l->has == NULL || (!no_payload && DatumGetBool(DirectFunctionCall2(
											   jsonb_contains, payload, JsonbPGetDatum(l->has))))))
		add_job(l, id);
	MemoryContextSwitchTo(caller);
	MemoryContextReset(l->row);
}

/* Does the same for a job that has not ended. tid says where its row probably is. */
static void
look_at_job(Listing *l, int64 id, ItemPointer tid)
{
	if (store_job_fetch(l->job, l->p.snapshot, id, tid, l->slot))
		look_at_row(l, id, l->slot, &live_columns);
}

/* Does the same for the job for which the delayed ticket or the alarm of a group waits, if any. */
static void
look_at_head(Listing *l, const Ticket *ticket)
{
	StoreTable *backlog = store_open_read(TABLE_GROUP_BACKLOG);
	int64 from = ticket_is_receipt(ticket) ? ticket->job_id : ticket->from_group_seq;
	BacklogRow head;

	if (store_backlog_head(backlog, l->p.snapshot, ticket->group_id, from, &head) &&
		head.not_before != 0 && head.suspended == l->suspended)
		look_at_job(l, head.job_id, &head.job_tid);
	store_close(backlog);
}

/* Lists the jobs whose tickets match the keys. Leaves out the ready jobs of groups. */
static void
walk_tickets(Listing *l, JobqTable which, ScanKey keys, int nkeys)
{
	StoreTable *t = store_open_read(which);
	bool ready = which == TABLE_READY;
	StoreWalk walk;
	bool visible;

	store_walk_begin(&walk, t, ready ? INDEX_READY_SCAN : INDEX_DELAYED_DUE, l->p.snapshot, keys,
					 nkeys);
	while (store_walk_next(&walk, &visible))
	{
		if (ready)
		{
			l->p.at.a = DatumGetInt16(store_walk_key(&walk, 3));
			l->p.at.b = DatumGetInt64(store_walk_key(&walk, 4));
		}
		else
		{
			l->p.at.a = DatumGetTimestampTz(store_walk_key(&walk, 2));
			l->p.at.b = DatumGetInt64(store_walk_key(&walk, 3));
		}
		if (visible)
		{
			Ticket ticket;

			store_ticket_read(which, walk.slot, &ticket);
			if (ticket.group_id <= 0 && ticket.suspended == l->suspended)
				look_at_job(l, ticket.job_id, &ticket.job_tid);
			else if (ticket.group_id > 0 && !ready)
				look_at_head(l, &ticket);
		}
		if (!page_continue(&l->p))
			break;
	}
	store_walk_end(&walk);
	store_close(t);
}

/* Lists the jobs of a lane by priority (a) and seq (b). */
static void
list_lane(Listing *l, int lane)
{
	ScanKeyData keys[4];
	int n = 2;

	ScanKeyInit(&keys[0], 1, BTEqualStrategyNumber, F_INT4EQ, Int32GetDatum(l->p.queue->id));
	ScanKeyInit(&keys[1], 2, BTEqualStrategyNumber, F_INT2EQ, Int16GetDatum(lane));
	l->p.at.part = lane;
	if (l->p.resuming && l->p.from.part == lane)
	{
		Datum priority = Int16GetDatum((int16) l->p.from.a);

		ScanKeyInit(&keys[2], 3, BTEqualStrategyNumber, F_INT2EQ, priority);
		ScanKeyInit(&keys[3], 4, BTGreaterStrategyNumber, F_INT8GT, Int64GetDatum(l->p.from.b));
		walk_tickets(l, TABLE_READY, keys, 4);
		ScanKeyInit(&keys[n++], 3, BTGreaterStrategyNumber, F_INT2GT, priority);
	}
	if (!l->p.more)
		walk_tickets(l, TABLE_READY, keys, n);
}

/* Lists the ready jobs in the backlog of a group by group_seq (b), beginning behind `behind`. */
static void
list_backlog(Listing *l, int64 group_id, int64 behind)
{
	StoreTable *backlog = store_open_read(TABLE_GROUP_BACKLOG);
	ScanKeyData keys[2];
	StoreWalk walk;
	bool visible;

	ScanKeyInit(&keys[0], 1, BTEqualStrategyNumber, F_INT8EQ, Int64GetDatum(group_id));
	ScanKeyInit(&keys[1], 2, BTGreaterStrategyNumber, F_INT8GT, Int64GetDatum(behind));
	store_walk_begin(&walk, backlog, INDEX_GROUP_BACKLOG_ORDER, l->p.snapshot, keys, 2);
	while (store_walk_next(&walk, &visible))
	{
		l->p.at.b = DatumGetInt64(store_walk_key(&walk, 2));
		if (visible)
		{
			BacklogRow row;

			store_backlog_read(walk.slot, &row);
			if (row.not_before == 0)
				look_at_job(l, row.job_id, &row.job_tid);
		}
		if (!page_continue(&l->p))
			break;
	}
	store_walk_end(&walk);
	store_close(backlog);
}

/* Lists the backlogs of the groups that match the keys. */
static void
walk_groups(Listing *l, ScanKey keys, int nkeys)
{
	StoreTable *job_group = store_open_read(TABLE_JOB_GROUP);
	StoreWalk walk;
	bool visible;

	store_walk_begin(&walk, job_group, INDEX_JOB_GROUP_KEY, l->p.snapshot, keys, nkeys);
	while (!l->p.more && store_walk_next(&walk, &visible))
	{
		bool first = l->p.resuming && l->p.from.part == LANE_GROUP;

		l->p.at.key = TextDatumGetCString(store_walk_key(&walk, 2));
		l->p.at.a = DatumGetInt64(store_walk_key(&walk, 3));
		l->p.at.b = PG_INT64_MIN;
		first = first && l->p.at.a == l->p.from.a && strcmp(l->p.at.key, l->p.from.key) == 0;
		if (visible)
			list_backlog(l, l->p.at.a, first ? l->p.from.b : PG_INT64_MIN);
		if (!l->p.more)
		{
			l->p.at.b = PG_INT64_MAX; /* the next call resumes after this group */
			(void) page_continue(&l->p);
		}
	}
	store_walk_end(&walk);
	store_close(job_group);
}

/* Lists the jobs in the backlogs of groups by the key and the id (a) of the group, then by (b). */
static void
list_groups(Listing *l)
{
	ScanKeyData keys[3];
	int n = 1;
	Datum key = PointerGetDatum(l->group_key);

	ScanKeyInit(&keys[0], 1, BTEqualStrategyNumber, F_INT4EQ, Int32GetDatum(l->p.queue->id));
	if (l->group_key)
		ScanKeyInit(&keys[n++], 2, BTEqualStrategyNumber, F_TEXTEQ, key);
	l->p.at.part = LANE_GROUP;
	if (l->p.resuming && l->p.from.part == LANE_GROUP)
	{
		key = CStringGetTextDatum(l->p.from.key);
		ScanKeyInit(&keys[1], 2, BTEqualStrategyNumber, F_TEXTEQ, key);
		ScanKeyInit(&keys[2], 3, BTGreaterEqualStrategyNumber, F_INT8GE,
					Int64GetDatum(l->p.from.a));
		walk_groups(l, keys, 3);
		if (l->group_key)
			return;
		ScanKeyInit(&keys[n++], 2, BTGreaterStrategyNumber, F_TEXT_GT, key);
	}
	if (!l->p.more)
		walk_groups(l, keys, n);
}

/*
 * Lists the ready jobs: those that wait again, new ones, those in groups, and suspects. Every ready
 * job of a group waits in its backlog.
 */
static void
list_ready(Listing *l)
{
	for (int lane = LANE_RETURNED; lane <= LANE_FRESH && !l->group_key && !l->p.more; lane++)
		if (!l->p.resuming || l->p.from.part <= lane)
			list_lane(l, lane);
	if (!l->p.more && (!l->p.resuming || l->p.from.part <= LANE_GROUP))
		list_groups(l);
	if (!l->p.more && !l->group_key)
		list_lane(l, LANE_SUSPECT);
}

/* Lists the delayed jobs by their start time (a) and id (b), or the pending jobs by their id. */
static void
list_delayed(Listing *l, bool pending)
{
	ScanKeyData keys[3];
	int n = 1;
	Datum never = TimestampTzGetDatum(DT_NOEND);
	Datum at = pending ? never : TimestampTzGetDatum(l->p.from.a);

	ScanKeyInit(&keys[0], 1, BTEqualStrategyNumber, F_INT4EQ, Int32GetDatum(l->p.queue->id));
	if (l->p.resuming)
	{
		ScanKeyInit(&keys[1], 2, BTEqualStrategyNumber, F_TIMESTAMPTZ_EQ, at);
		ScanKeyInit(&keys[2], 3, BTGreaterStrategyNumber, F_INT8GT, Int64GetDatum(l->p.from.b));
		walk_tickets(l, TABLE_DELAYED, keys, 3);
		if (pending)
			return;
		ScanKeyInit(&keys[n++], 2, BTGreaterStrategyNumber, F_TIMESTAMPTZ_GT, at);
	}
	if (pending)
		ScanKeyInit(&keys[n++], 2, BTEqualStrategyNumber, F_TIMESTAMPTZ_EQ, never);
	else if (!l->suspended)
		ScanKeyInit(&keys[n++], 2, BTLessStrategyNumber, F_TIMESTAMPTZ_LT, never);
	if (!l->p.more)
		walk_tickets(l, TABLE_DELAYED, keys, n);
}

/* Lists the suspended jobs by the end of their wait. */
static void
list_suspended(Listing *l)
{
	l->suspended = true;
	list_delayed(l, false);
}

/*
 * Passes an entry that is not of the queue, in an index that all queues share. The column next must
 * not tell its id or token. So the place moves only to the edge of the entry's range, if that is
 * ahead, and only then can the page end.
 */
static void
pass_foreign(Listing *l, int64 number, bool ascending)
{
	int64 edge = number - number % FOREIGN_RANGE + (ascending ? -1 : FOREIGN_RANGE);

	CHECK_FOR_INTERRUPTS();
	if (ascending ? edge <= l->p.at.a : edge >= l->p.at.a)
	{
		l->p.looked++;
		return;
	}
	l->p.at.a = edge;
	l->p.at.b = JOBQ_MAX_LEASE_JOBS; /* after all jobs of a lease with this token */
	(void) page_continue(&l->p);
}

/* Lists the active jobs by the token of their lease (a) and their place in it (b). */
static void
list_active(Listing *l)
{
	StoreTable *lease = store_open_read(TABLE_LEASE);
	Lease *row = palloc(sizeof(Lease));
	ScanKeyData key;
	StoreWalk walk;
	bool visible;

	l->p.at.a = l->p.resuming ? l->p.from.a : 0;
	ScanKeyInit(&key, 1, BTGreaterEqualStrategyNumber, F_INT8GE, Int64GetDatum(l->p.at.a));
	store_walk_begin(&walk, lease, INDEX_LEASE_PKEY, l->p.snapshot, &key, 1);
	while (!l->p.more && store_walk_next(&walk, &visible))
	{
		if (!visible || DatumGetInt32(slot_value(walk.slot, Anum_lease_queue_id)) != l->p.queue->id)
		{
			pass_foreign(l, DatumGetInt64(store_walk_key(&walk, 1)), true);
			continue;
		}
		store_lease_read(walk.slot, row);
		l->p.at.a = l->token = row->token;
		for (int i = 0; i < row->njobs && !l->p.more; i++)
		{
			if (l->p.resuming && l->p.from.a == l->p.at.a && i <= l->p.from.b)
				continue;
			l->p.at.b = i;
			if (store_lease_job(l->job, l->p.snapshot, row, i, l->slot))
				look_at_row(l, row->job_ids[i], l->slot, &live_columns);
			(void) page_continue(&l->p);
		}
	}
	store_walk_end(&walk);
	store_close(lease);
}

/*
 * Lists the dead letters, beginning with the last one that died, by this time (a). Those that died
 * at the same time are in the order of their addresses (b), as in the index.
 */
static void
list_dead(Listing *l)
{
	StoreTable *dead = store_open_read(TABLE_DEAD_LETTER);
	ScanKeyData keys[2];
	StoreWalk walk;
	bool visible;

	ScanKeyInit(&keys[0], 1, BTEqualStrategyNumber, F_INT4EQ, Int32GetDatum(l->p.queue->id));
	ScanKeyInit(&keys[1], 2, BTLessEqualStrategyNumber, F_TIMESTAMPTZ_LE,
				TimestampTzGetDatum(l->p.resuming ? l->p.from.a : DT_NOEND));
	store_walk_begin(&walk, dead, INDEX_DEAD_LETTER_DIED, l->p.snapshot, keys, 2);
	while (store_walk_back(&walk, &visible))
	{
		ItemPointer tid = &walk.desc->xs_heaptid;

		l->p.at.a = DatumGetTimestampTz(store_walk_key(&walk, 2));
		l->p.at.b = (int64) ItemPointerGetBlockNumber(tid) << 16 | ItemPointerGetOffsetNumber(tid);
		if (l->p.resuming && l->p.at.a == l->p.from.a && l->p.at.b >= l->p.from.b)
		{
			CHECK_FOR_INTERRUPTS();
			continue;
		}
		if (visible)
			look_at_row(l, DatumGetInt64(slot_value(walk.slot, Anum_dead_letter_id)), walk.slot,
						&dead_columns);
		if (!page_continue(&l->p))
			break;
	}
	store_walk_end(&walk);
	store_close(dead);
}

/*
 * Lists the dead letters with a certain kind of error, beginning with the last one that died, by
 * this time (a) and their id (b).
 */
static void
list_dead_of_kind(Listing *l, const text *error_kind)
{
	StoreTable *dead = store_open_read(TABLE_DEAD_LETTER);
	ScanKeyData keys[4];
	bool tie = l->p.resuming;

	ScanKeyInit(&keys[0], 1, BTEqualStrategyNumber, F_INT4EQ, Int32GetDatum(l->p.queue->id));
	ScanKeyInit(&keys[1], 2, BTEqualStrategyNumber, F_TEXTEQ, PointerGetDatum(error_kind));
	/* First the others that died at the same time as the last one of the page before. */
	for (int pass = tie ? 0 : 1; pass < 2 && !l->p.more; pass++)
	{
		Datum died = TimestampTzGetDatum(tie ? l->p.from.a : DT_NOEND);
		StoreWalk walk;
		bool visible;

		if (pass == 0)
			ScanKeyInit(&keys[2], 3, BTEqualStrategyNumber, F_TIMESTAMPTZ_EQ, died);
		else
			ScanKeyInit(&keys[2], 3, BTLessStrategyNumber, F_TIMESTAMPTZ_LT, died);
		ScanKeyInit(&keys[3], 4, BTLessStrategyNumber, F_INT8LT, Int64GetDatum(l->p.from.b));
		store_walk_begin(&walk, dead, INDEX_DEAD_LETTER_ERROR, l->p.snapshot, keys,
						 pass == 0 ? 4 : 3);
		while (!l->p.more && store_walk_back(&walk, &visible))
		{
			l->p.at.a = DatumGetTimestampTz(store_walk_key(&walk, 3));
			l->p.at.b = DatumGetInt64(store_walk_key(&walk, 4));
			if (visible)
				look_at_row(l, l->p.at.b, walk.slot, &dead_columns);
			(void) page_continue(&l->p);
		}
		store_walk_end(&walk);
	}
	store_close(dead);
}

/* A walk through one table of the history, from the highest id down. */
typedef struct HistoryWalk
{
	StoreTable *table; /* NULL: at its end */
	StoreWalk walk;
	bool visible;
	int64 id;
} HistoryWalk;

static void
history_next(HistoryWalk *h)
{
	if (store_walk_back(&h->walk, &h->visible))
	{
		h->id = DatumGetInt64(store_walk_key(&h->walk, 1));
		return;
	}
	store_walk_end(&h->walk);
	store_close(h->table);
	h->table = NULL;
}

/*
 * Lists finished jobs, beginning with the highest id (a). outcome is OUTCOME_NONE for all outcomes.
 * The tables of the history are ordered by id only, and have the jobs of all queues.
 */
static void
list_history(Listing *l, Outcome outcome)
{
	HistoryWalk *walks = palloc0((HISTORY_RING + 1) * sizeof(HistoryWalk));
	ScanKeyData key;

	l->p.at.a = l->p.resuming ? l->p.from.a : PG_INT64_MAX;
	ScanKeyInit(&key, 1, BTLessStrategyNumber, F_INT8LT, Int64GetDatum(l->p.at.a));
	for (int i = 0; i <= HISTORY_RING; i++)
	{
		HistoryWalk *h = &walks[i];

		h->table = store_open_read(TABLE_HISTORY + i);
		store_walk_begin(&h->walk, h->table, INDEX_HISTORY_ID, l->p.snapshot, &key, 1);
		history_next(h);
	}
	while (!l->p.more)
	{
		HistoryWalk *h = NULL;
		TupleTableSlot *row;

		for (int i = 0; i <= HISTORY_RING; i++)
			if (walks[i].table && (h == NULL || walks[i].id > h->id))
				h = &walks[i];
		if (h == NULL)
			break;
		row = h->walk.slot;
		if (h->visible && DatumGetInt32(slot_value(row, Anum_history_queue_id)) == l->p.queue->id)
		{
			l->p.at.a = h->id;
			l->created = DatumGetTimestampTz(slot_value(row, Anum_history_created));
			if (outcome == OUTCOME_NONE ||
				outcome == store_outcome_read(slot_value(row, Anum_history_state)))
				look_at_row(l, h->id, row, &history_columns);
			(void) page_continue(&l->p);
		}
		else
			pass_foreign(l, h->id, false);
		history_next(h);
	}
	for (int i = 0; i <= HISTORY_RING; i++)
	{
		if (walks[i].table == NULL)
			continue;
		store_walk_end(&walks[i].walk);
		store_close(walks[i].table);
	}
}

/* Lists the jobs in a state. Raises 22023 if there is no such state. */
static void
list_state(Listing *l, const char *state)
{
	if (strcmp(state, "ready") == 0)
		list_ready(l);
	else if (strcmp(state, "delayed") == 0)
		list_delayed(l, false);
	else if (strcmp(state, "suspended") == 0)
		list_suspended(l);
	else if (strcmp(state, "pending") == 0)
		list_delayed(l, true);
	else if (strcmp(state, "active") == 0)
		list_active(l);
	else if (strcmp(state, "dead") == 0)
		list_dead(l);
	else if (strcmp(state, "finished") == 0)
		list_history(l, OUTCOME_NONE);
	else
	{
		for (Outcome outcome = OUTCOME_COMPLETED; outcome <= OUTCOME_EXPIRED; outcome++)
			if (strcmp(state, store_outcome_name(outcome)) == 0)
			{
				list_history(l, outcome);
				return;
			}
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("invalid state \"%s\"", state),
				 errhint("Use ready, delayed, suspended, pending, active, dead, completed,"
						 " cancelled, expired or finished.")));
	}
}

/*
 * list_jobs(queue, state, start_after, name, group_key, has, error_kind, max_jobs): returns up to
 * max_jobs jobs of a queue in one state, with the columns of job(). The column next of the last row
 * is not null if the list may continue. The next call gets it as start_after. If the walk has
 * reached its limit and found fewer jobs, the last row has no job, but next.
 *
 * Errors: 42501, 42704 queue; 22004; 22023 bad argument.
 */
PG_FUNCTION_INFO_V1(jobq_list_jobs);
Datum
jobq_list_jobs(PG_FUNCTION_ARGS)
{
	Listing l;

	memset(&l, 0, sizeof(l));
	page_begin(&l.p, fcinfo, "list_jobs", ARG_AFTER, "max_jobs");
	if (l.p.rsinfo->setDesc->natts != NUM_JOB_COLUMNS + 1)
		elog(ERROR, "list_jobs() must return %d columns", NUM_JOB_COLUMNS + 1);
	arg_not_null(fcinfo, ARG_STATE, "state");
	l.name = PG_ARGISNULL(ARG_NAME) ? NULL : PG_GETARG_TEXT_PP(ARG_NAME);
	l.group_key = PG_ARGISNULL(ARG_GROUP_KEY) ? NULL : PG_GETARG_TEXT_PP(ARG_GROUP_KEY);
	l.has = PG_ARGISNULL(ARG_HAS) ? NULL : PG_GETARG_JSONB_P(ARG_HAS);

	l.row = AllocSetContextCreate(CurrentMemoryContext, "jobq list", ALLOCSET_DEFAULT_SIZES);
	l.job = store_open_read(TABLE_JOB);
	l.slot = store_read_slot(l.job);
	if (PG_ARGISNULL(ARG_ERROR_KIND))
		list_state(&l, text_to_cstring(PG_GETARG_TEXT_PP(ARG_STATE)));
	else if (strcmp(text_to_cstring(PG_GETARG_TEXT_PP(ARG_STATE)), "dead") == 0)
		list_dead_of_kind(&l, PG_GETARG_TEXT_PP(ARG_ERROR_KIND));
	else
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("error_kind needs the state \"dead\"")));
	page_end(&l.p, JOB_CREATED, l.created);
	ExecDropSingleTupleTableSlot(l.slot);
	store_close(l.job);
	return (Datum) 0;
}
