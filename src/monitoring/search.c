/*-------------------------------------------------------------------------
 *
 * search.c
 *		jobq._search(): what a word can mean, which a user types into a search box.
 *
 * It uses the indexes that exist, so it finds a text only at the beginning of a key. It looks at no
 * more than SEARCH_LOOK index entries and leases, and returns a few matches of each kind.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/stratnum.h"
#include "executor/executor.h"
#include "funcapi.h"
#include "miscadmin.h"
#include "nodes/pg_list.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/snapmgr.h"
#include "utils/tuplestore.h"

#include "base/args.h"
#include "cache/installation.h"
#include "cache/privileges.h"
#include "monitoring/job_info.h"

#define SEARCH_LOOK 20000
#define SEARCH_MATCHES 10 /* of each kind */

typedef struct Search
{
	ReturnSetInfo *rsinfo;
	Snapshot snapshot;
	const text *word;
	int looked;
} Search;

/* Adds a match to the result. job_id 0: it is not a job. */
static void
add_match(Search *s, const char *kind, const QueueInfo *queue, const char *key, int64 job_id)
{
	Datum values[4] = {CStringGetTextDatum(kind),
					   queue ? CStringGetTextDatum(queue->name) : (Datum) 0,
					   CStringGetTextDatum(key), Int64GetDatum(job_id)};
	bool nulls[4] = {false, queue == NULL, false, job_id == 0};

	tuplestore_putvalues(s->rsinfo->setResult, s->rsinfo->setDesc, values, nulls);
}

/* Returns true if a text begins with the word. */
static bool
begins(const Search *s, const char *text)
{
	return strncmp(text, VARDATA_ANY(s->word), VARSIZE_ANY_EXHDR(s->word)) == 0;
}

/* Finds the job whose id is the word. */
static void
find_id(Search *s)
{
	char *word = text_to_cstring(s->word);
	char *end;
	int64 id;
	JobInfo *info;

	errno = 0;
	id = strtoll(word, &end, 10);
	if (end == word || *end || errno != 0)
		return;
	info = job_info_find(id, s->snapshot);
	if (info == NULL)
		return;
	add_match(s, "job", info->queue, word, id);
	job_info_end(info);
}

/* Finds the queues whose names contain the word. */
static void
find_queues(Search *s, const int32 *ids, int n)
{
	char *word = text_to_cstring(s->word);
	int found = 0;

	for (int i = 0; i < n && found < SEARCH_MATCHES; i++)
	{
		QueueInfo *queue = queue_by_id(ids[i]);

		if (queue == NULL || strstr(queue->name, word) == NULL ||
			!privileges_has(queue, PRIVILEGES_SEE))
			continue;
		add_match(s, "queue", queue, queue->name, 0);
		found++;
	}
}

/*
 * Finds keys that begin with the word, by an index on the queue and the key: those of groups, or
 * the unique keys of jobs.
 */
static void
find_keys(Search *s, const int32 *ids, int n, bool groups)
{
	StoreTable *t = store_open_read(groups ? TABLE_JOB_GROUP : TABLE_JOB);
	int found = 0;

	for (int i = 0; i < n && found < SEARCH_MATCHES && s->looked < SEARCH_LOOK; i++)
	{
		QueueInfo *queue = queue_by_id(ids[i]);
		ScanKeyData keys[2];
		StoreWalk walk;
		bool visible;

		if (queue == NULL || !privileges_has(queue, PRIVILEGES_READ))
			continue;
		ScanKeyInit(&keys[0], 1, BTEqualStrategyNumber, F_INT4EQ, Int32GetDatum(queue->id));
		ScanKeyInit(&keys[1], 2, BTGreaterEqualStrategyNumber, F_TEXT_GE, PointerGetDatum(s->word));
		store_walk_begin(&walk, t, groups ? INDEX_JOB_GROUP_KEY : INDEX_JOB_UNIQUE_KEY, s->snapshot,
						 keys, 2);
		while (found < SEARCH_MATCHES && s->looked++ < SEARCH_LOOK &&
			   store_walk_next(&walk, &visible))
		{
			char *key = TextDatumGetCString(store_walk_key(&walk, 2));

			CHECK_FOR_INTERRUPTS();
			if (!begins(s, key))
				break;
			if (!visible)
				continue;
			add_match(s, groups ? "group" : "unique_key", queue, key,
					  groups ? 0 : DatumGetInt64(slot_value(walk.slot, Anum_job_id)));
			found++;
		}
		store_walk_end(&walk);
	}
	store_close(t);
}

/* Finds workers that have jobs and whose names begin with the word. */
static void
find_workers(Search *s)
{
	StoreTable *lease = store_open_read(TABLE_LEASE);
	TupleTableSlot *slot = store_read_slot(lease);
	StoreHeapScan *scan = store_heap_begin(lease, s->snapshot);
	List *found = NIL;

	while (list_length(found) < SEARCH_MATCHES && s->looked++ < SEARCH_LOOK &&
		   store_heap_next(scan, slot))
	{
		text *worker = slot_text(slot, Anum_lease_worker);
		int32 queue_id = DatumGetInt32(slot_value(slot, Anum_lease_queue_id));
		char *name = worker ? text_to_cstring(worker) : NULL;
		ListCell *lc;
		bool known = false;

		CHECK_FOR_INTERRUPTS();
		if (name == NULL || !begins(s, name) || !privileges_has_id(queue_id, PRIVILEGES_READ))
			continue;
		foreach (lc, found)
			known = known || strcmp(lfirst(lc), name) == 0;
		if (known)
			continue;
		found = lappend(found, name);
		add_match(s, "worker", queue_by_id(queue_id), name, 0);
	}
	store_heap_end(scan);
	ExecDropSingleTupleTableSlot(slot);
	store_close(lease);
}

/*
 * _search(word): returns the job with this id, queues whose names contain the word, and unique
 * keys, groups and workers whose names begin with it. Only groups with jobs, and live jobs, have
 * their keys in an index. Leaves out what the current user may not read. Errors: 22004; 22023 too
 * long.
 */
PG_FUNCTION_INFO_V1(jobq_search);
Datum
jobq_search(PG_FUNCTION_ARGS)
{
	Search s = {.rsinfo = (ReturnSetInfo *) fcinfo->resultinfo, .snapshot = GetActiveSnapshot()};
	int32 *ids;
	int n;

	(void) call_check("_search", CALL_READS);
	InitMaterializedSRF(fcinfo, 0);
	arg_not_null(fcinfo, 0, "word");
	s.word = arg_text(fcinfo, 0, "word", JOBQ_MAX_NAME);
	n = queue_ids(CurrentMemoryContext, &ids);
	find_id(&s);
	find_queues(&s, ids, n);
	find_keys(&s, ids, n, false);
	find_keys(&s, ids, n, true);
	find_workers(&s);
	return (Datum) 0;
}
