/*-------------------------------------------------------------------------
 *
 * enqueue_many.c
 *		jobq.enqueue_many(): bulk enqueue.
 *
 * If any jobs have unique keys, we first look up all the keys, in sorted order so that concurrent
 * calls cannot deadlock. We then bulk-insert the rows in a subtransaction, adding the unique index
 * entries last, again in key order. If another transaction has taken one of the keys since the
 * lookup, we roll back the subtransaction and start over.
 *
 * If a key's existing job must be locked, that key and all earlier keys are enqueued individually
 * during the lookup. This ensures that we never wait for one key while holding a later one.
 *
 * enqueue() uses speculative insertion instead, which can back out of a conflict cleanly. Doing
 * that for every row here would take twice as long.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "executor/executor.h"
#include "funcapi.h"
#include "miscadmin.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/jsonb.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/timestamp.h"
#include "utils/tuplestore.h"

#include "api/enqueue_template.h"
#include "api/enqueue_unique.h"
#include "base/args.h"
#include "base/debug.h"
#include "base/json_size.h"
#include "base/limits.h"
#include "base/result.h"
#include "base/subtransaction.h"
#include "jobs/groups/group_backlog.h"
#include "jobs/groups/group_settings.h"
#include "jobs/unique_key.h"
#include "store/ids_and_tokens.h"
#include "store/store.h"
#include "store/store_group.h"
#include "store/store_unique.h"
#include "transaction/xact.h"

PG_FUNCTION_INFO_V1(jobq_enqueue_many);

/* Iterator over the elements of a JSON array. */
typedef struct JsonArrayIterator
{
	JsonbIterator *it;
	int nelems;
} JsonArrayIterator;

/*
 * Start iterating over a JSON array. Raises 22023 if the value is not an array or has too many
 * elements. argname is used in error messages.
 */
static void
json_iter_begin(JsonArrayIterator *iter, Jsonb *array, const char *argname)
{
	JsonbValue v;

	if (!JB_ROOT_IS_ARRAY(array) || JB_ROOT_IS_SCALAR(array))
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("%s must be a JSON array", argname), errhint("Pass one element per job.")));
	iter->nelems = JB_ROOT_COUNT(array);
	if (iter->nelems > JOBQ_MAX_ARRAY_LENGTH)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("%s must not have more than %d elements", argname, JOBQ_MAX_ARRAY_LENGTH)));
	iter->it = JsonbIteratorInit(&array->root);
	(void) JsonbIteratorNext(&iter->it, &v, true);
}

/* Return the next element. A JSON null is returned as NULL if json_null_as_null is true. */
static Jsonb *
json_iter_next(JsonArrayIterator *iter, bool json_null_as_null)
{
	JsonbValue v;

	if (JsonbIteratorNext(&iter->it, &v, true) != WJB_ELEM)
		elog(ERROR, "unexpected end of JSON array");
	if (json_null_as_null && v.type == jbvNull)
		return NULL;
	return JsonbValueToJsonb(&v);
}

/*
 * Deconstruct a non-null array argument that has one element per job. Returns the elements and sets
 * *nulls. Raises 22023 if the length is not njobs.
 */
static Datum *
get_per_job_array_arg(FunctionCallInfo fcinfo, int argno, const char *argname, int njobs,
					  bool **nulls)
{
	ArrayType *array = PG_GETARG_ARRAYTYPE_P(argno);
	Datum *elements;
	int16 typlen;
	bool typbyval;
	char typalign;
	int n;

	get_typlenbyvalalign(ARR_ELEMTYPE(array), &typlen, &typbyval, &typalign);
	deconstruct_array(array, ARR_ELEMTYPE(array), typlen, typbyval, typalign, &elements, nulls, &n);
	if (ARR_NDIM(array) > 1 || n != njobs)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("%s has %d elements but payloads has %d", argname, n, njobs)));
	return elements;
}

/*
 * Parse an array argument containing each job's key, or NULL for jobs without one. Returns NULL if
 * the whole argument is null. Raises 22023 if the length is not njobs, or if a key is empty or too
 * long.
 */
static text **
get_key_array_arg(FunctionCallInfo fcinfo, int argno, const char *argname, int njobs)
{
	Datum *elements;
	bool *nulls;
	text **keys;

	if (PG_ARGISNULL(argno))
		return NULL;
	elements = get_per_job_array_arg(fcinfo, argno, argname, njobs, &nulls);
	keys = palloc(Max(njobs, 1) * sizeof(text *));
	for (int i = 0; i < njobs; i++)
		keys[i] =
			nulls[i] ? NULL : check_text_arg(DatumGetTextPP(elements[i]), argname, JOBQ_MAX_NAME);
	return keys;
}

/* Validate a job's payload and headers like enqueue(), but report its position in any error. */
static void
check_job_input(const QueueInfo *queue, JobInput *input, int job_index)
{
	if (input->headers && !JB_ROOT_IS_OBJECT(input->headers))
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("headers of element %d must be a JSON object or null", job_index + 1)));
	if (enqueue_precheck_size(queue, input))
		return;
	if (json_check_limits(input->payload, queue->max_payload_bytes) != JSON_WITHIN_LIMITS)
		queue_check_json(queue, input->payload, psprintf("payload of element %d", job_index + 1));
	if (input->headers &&
		json_check_limits(input->headers, queue->max_payload_bytes) != JSON_WITHIN_LIMITS)
		queue_check_json(queue, input->headers, psprintf("headers of element %d", job_index + 1));
}

/* A unique key and the index of the job that specified it. */
typedef struct UniqueKeySortItem
{
	const text *key;
	int job_index;
	int tiebreaker; /* among jobs with equal keys, the lowest value wins */
} UniqueKeySortItem;

/* Working state for enqueue_many(). Per-job arrays are indexed by zero-based input position. */
typedef struct EnqueueManyState
{
	JobTemplate tmpl;
	int njobs;
	Datum payloads;
	Datum headers; /* valid only if has_headers */
	bool has_headers;
	Datum *costs; /* NULL if no costs were given */
	bool *cost_nulls;
	text **group_keys;

	/* NULL if no keys were given. The fields from sorted_keys to ndeadlocks are then unused. */
	text **unique_keys;
	int64 first_id; /* first of njobs consecutive IDs */
	int64 *ids;
	const char **status; /* NULL for jobs that are part of the bulk insert */
	UniqueKeySortItem *sorted_keys;
	int nkeys;
	int nkeys_done;             /* number of sorted_keys entries already dealt with */
	ItemPointerData *tids;      /* TIDs of the inserted job rows */
	bool enqueued_out_of_order; /* was any job enqueued individually, in key order? */
	int ndeadlocks;
	StoreTable *job_table;
	StoreTable *ticket_table;
} EnqueueManyState;

#define MAX_DEADLOCK_RETRIES 10

static const char status_duplicate[] = "duplicate";
static const char status_replaced[] = "replaced";
static const char status_inserted[] = "inserted"; /* inserted individually by enqueue_unique() */

/* Iterates over the payloads and headers arrays in parallel. */
typedef struct JobInputIterator
{
	JsonArrayIterator payloads;
	JsonArrayIterator headers;
	bool has_headers;
} JobInputIterator;

/*
 * Start iterating over the input, and return the number of jobs. Raises 22023 if payloads and
 * headers differ in length.
 */
static int
input_iter_begin(const EnqueueManyState *state, JobInputIterator *iter)
{
	json_iter_begin(&iter->payloads, DatumGetJsonbP(state->payloads), "payloads");
	iter->has_headers = state->has_headers;
	if (!iter->has_headers)
		return iter->payloads.nelems;
	json_iter_begin(&iter->headers, DatumGetJsonbP(state->headers), "headers");
	if (iter->headers.nelems != iter->payloads.nelems)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("headers has %d elements but payloads has %d", iter->headers.nelems,
							   iter->payloads.nelems)));
	return iter->payloads.nelems;
}

/* Parse the costs argument. Raises 22023 if it has the wrong length or a negative element. */
static void
parse_costs_arg(FunctionCallInfo fcinfo, EnqueueManyState *state)
{
	if (PG_ARGISNULL(ARG_COST))
		return;
	state->costs =
		get_per_job_array_arg(fcinfo, ARG_COST, "costs", state->njobs, &state->cost_nulls);
	for (int i = 0; i < state->njobs; i++)
		if (!state->cost_nulls[i] && DatumGetInt32(state->costs[i]) < 0)
			ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
							errmsg("cost of element %d must not be negative", i + 1)));
}

static NullableDatum
get_job_cost(const EnqueueManyState *state, int job_index)
{
	if (state->costs == NULL)
		return (NullableDatum) {.isnull = true};
	return (NullableDatum) {.value = state->costs[job_index],
							.isnull = state->cost_nulls[job_index]};
}

/* Fill in *input for the next job, whose position is job_index. */
static void
input_iter_next(const EnqueueManyState *state, JobInputIterator *iter, int job_index,
				JobInput *input)
{
	input->payload = json_iter_next(&iter->payloads, false);
	input->headers = iter->has_headers ? json_iter_next(&iter->headers, true) : NULL;
	input->group_key = state->group_keys ? state->group_keys[job_index] : NULL;
	input->unique_key = state->unique_keys ? state->unique_keys[job_index] : NULL;
	input->cost = get_job_cost(state, job_index);
	input->id = state->ids[job_index];
	input->payload_bound = input->size_bound = 0;
}

static int
compare_key_items(const void *a, const void *b)
{
	const UniqueKeySortItem *x = a;
	const UniqueKeySortItem *y = b;
	int result = compare_keys(x->key, y->key);

	return result != 0 ? result : x->tiebreaker - y->tiebreaker;
}

/* Build state->sorted_keys from the jobs that have a unique key. */
static void
sort_unique_keys(EnqueueManyState *state)
{
	state->tids = palloc(Max(state->njobs, 1) * sizeof(ItemPointerData));
	state->sorted_keys = palloc(Max(state->njobs, 1) * sizeof(UniqueKeySortItem));
	for (int i = 0; i < state->njobs; i++)
	{
		if (state->unique_keys[i] == NULL)
			continue;
		state->sorted_keys[state->nkeys].key = state->unique_keys[i];
		state->sorted_keys[state->nkeys].tiebreaker =
			state->tmpl.on_conflict == CONFLICT_REPLACE ? -i : i;
		state->sorted_keys[state->nkeys++].job_index = i;
	}
	qsort(state->sorted_keys, state->nkeys, sizeof(UniqueKeySortItem), compare_key_items);
}

/*
 * Lookahead state for skipping key lookups. next_key is the next key present in the index, so any
 * of our keys that sort before it are known to be free.
 *
 * Finding next_key takes a range scan that reads a page of index entries, which pays off only if it
 * saves several lookups. When it doesn't, we fall back to individual lookups for a while before
 * trying again.
 */
typedef struct KeyLookahead
{
	text *next_key;
	bool exhausted;               /* none of our remaining keys are in the index */
	int nskipped;                 /* number of lookups saved by the last range scan */
	int lookups_before_next_scan; /* keys to look up individually before scanning again */
} KeyLookahead;

#define LOOKAHEAD_MIN_SKIPPED 8
#define LOOKAHEAD_BACKOFF_KEYS 64

/*
 * Return false if the key is known to be absent from the index, so that its lookup can be skipped.
 * Keys must be passed in sorted order, and "last" is the greatest of them.
 */
static bool
key_may_exist(UniqueKeyContext *unique, KeyLookahead *lookahead, const text *key, const text *last)
{
	if (lookahead->exhausted || lookahead->lookups_before_next_scan-- > 0)
		return !lookahead->exhausted;
	if (lookahead->next_key && compare_keys(lookahead->next_key, key) < 0)
	{
		pfree(lookahead->next_key);
		lookahead->next_key = NULL;
		if (lookahead->nskipped < LOOKAHEAD_MIN_SKIPPED)
		{
			lookahead->lookups_before_next_scan = LOOKAHEAD_BACKOFF_KEYS;
			return true;
		}
	}
	if (lookahead->next_key == NULL)
	{
		lookahead->next_key = unique_key_next_in_range(unique, key, last);
		lookahead->exhausted = lookahead->next_key == NULL;
		lookahead->nskipped = 0;
	}
	lookahead->nskipped++;
	return !lookahead->exhausted && keys_equal(lookahead->next_key, key);
}

/* Enqueue one keyed job through enqueue_unique(), instead of as part of the bulk insert. */
static void
enqueue_individually(EnqueueManyState *state, int job_index)
{
	MemoryContext context =
		AllocSetContextCreate(CurrentMemoryContext, "jobq enqueue alone", ALLOCSET_DEFAULT_SIZES);
	MemoryContext oldcontext = MemoryContextSwitchTo(context);
	JobInput input = {.group_key = state->group_keys ? state->group_keys[job_index] : NULL,
					  .unique_key = state->unique_keys[job_index],
					  .cost = get_job_cost(state, job_index),
					  .id = state->ids[job_index]};
	EnqueueResult result;
	JsonbValue *headers =
		state->has_headers
			? getIthJsonbValueFromContainer(&DatumGetJsonbP(state->headers)->root, job_index)
			: NULL;

	input.payload = JsonbValueToJsonb(
		getIthJsonbValueFromContainer(&DatumGetJsonbP(state->payloads)->root, job_index));
	input.headers = headers && headers->type != jbvNull ? JsonbValueToJsonb(headers) : NULL;
	check_job_input(state->tmpl.queue, &input, job_index);
	result = enqueue_unique(&state->tmpl, &input);
	state->status[job_index] = result == ENQUEUE_INSERTED   ? status_inserted
							   : result == ENQUEUE_REPLACED ? status_replaced
															: status_duplicate;
	state->enqueued_out_of_order |= result != ENQUEUE_DUPLICATE;
	state->ids[job_index] = input.id;
	MemoryContextSwitchTo(oldcontext);
	MemoryContextDelete(context);
}

/*
 * Enqueue the remaining jobs one at a time, up to and including sorted_keys[last]. Their keys must
 * already have been looked up.
 */
static void
enqueue_keys_up_to(EnqueueManyState *state, int last)
{
	for (; state->nkeys_done <= last; state->nkeys_done++)
	{
		UniqueKeySortItem *key = &state->sorted_keys[state->nkeys_done];

		if (state->status[key->job_index] == NULL)
			enqueue_individually(state, key->job_index);
		else if (state->nkeys_done > 0 && keys_equal(key[-1].key, key->key))
			state->ids[key->job_index] = state->ids[key[-1].job_index];
	}
}

/*
 * Look up all the unique keys. If a job's key is taken, set its status and replace its ID with the
 * key owner's. When the input repeats a key, the first job wins, or the last if on_conflict is
 * 'replace'. A conflict may also raise an error; see enqueue_check_duplicate().
 */
static void
check_key_conflicts(EnqueueManyState *state)
{
	bool replace = state->tmpl.on_conflict == CONFLICT_REPLACE;
	KeyLookahead lookahead = {0};
	UniqueKeyContext unique;

	unique_key_begin(&unique, state->tmpl.queue, state->job_table, true);
	unique_key_prepare_lookups(&unique, state->nkeys);
	for (int i = state->nkeys_done; i < state->nkeys; i++)
	{
		UniqueKeySortItem *key = &state->sorted_keys[i];
		bool repeated = i > 0 && keys_equal(key[-1].key, key->key);
		int64 owner_id;

		if (repeated)
			owner_id = state->ids[key[-1].job_index];
		else if (!key_may_exist(&unique, &lookahead, key->key,
								state->sorted_keys[state->nkeys - 1].key) &&
				 !unique_key_find_conflicts(&unique, key->key))
			continue;
		else
		{
			bool is_free = enqueue_key_is_free(&state->tmpl, &unique, key->key, &owner_id);

			if (is_free && unique.conflicts.dead_job_id == 0 &&
				unique.conflicts.outgoing_job_id == 0)
				continue;
			if (is_free || replace)
			{
				store_unique_end(&unique.lookup);
				enqueue_keys_up_to(state, i);
				continue;
			}
		}
		enqueue_check_duplicate(&state->tmpl, repeated ? NULL : &unique, key->key, owner_id);
		state->status[key->job_index] = status_duplicate;
		state->ids[key->job_index] = owner_id;
	}
	unique_key_end(&unique);
}

/* Insert n jobs and their tickets, starting at input position "first". */
static void
insert_job_chunk(EnqueueManyState *state, JobInputIterator *iter, int first, int n)
{
	JobInput inputs[STORE_BATCH_SIZE];
	int positions[STORE_BATCH_SIZE];
	int ninserts = 0;

	for (int i = 0; i < n; i++)
	{
		JobInput *input = &inputs[ninserts];

		input_iter_next(state, iter, first + i, input);
		check_job_input(state->tmpl.queue, input, first + i);
		if (state->status[first + i] == NULL)
			positions[ninserts++] = first + i;
	}
	if (ninserts == 0)
		return;
	for (int i = 0; i < ninserts; i++)
		enqueue_fill_job_slot(store_insert_slot(state->job_table, i), &state->tmpl, &inputs[i]);
	store_insert(state->job_table, state->job_table->insert_slots, ninserts);
	for (int i = 0; i < ninserts && state->tids; i++)
		state->tids[positions[i]] = state->job_table->insert_slots[i]->tts_tid;
	enqueue_write_tickets(&state->tmpl, state->ticket_table, inputs, state->job_table->insert_slots,
						  ninserts);
}

/* Insert the jobs in batches of STORE_BATCH_SIZE. */
static void
insert_all_jobs(EnqueueManyState *state)
{
	MemoryContext batch_context =
		AllocSetContextCreate(CurrentMemoryContext, "jobq enqueue batch", ALLOCSET_DEFAULT_SIZES);
	MemoryContext oldcontext;
	JobInputIterator iter;

	(void) input_iter_begin(state, &iter);
	/* Create the slots now, so that they aren't allocated in the per-batch context. */
	store_init_insert_slots(state->job_table, Min(state->njobs, STORE_BATCH_SIZE));
	store_init_insert_slots(state->ticket_table, Min(state->njobs, STORE_BATCH_SIZE));
	for (int i = 0; i < state->njobs; i += STORE_BATCH_SIZE)
	{
		CHECK_FOR_INTERRUPTS();
		oldcontext = MemoryContextSwitchTo(batch_context);
		insert_job_chunk(state, &iter, i, Min(STORE_BATCH_SIZE, state->njobs - i));
		MemoryContextSwitchTo(oldcontext);
		MemoryContextReset(batch_context);
	}
	MemoryContextDelete(batch_context);
}

static void
open_tables(EnqueueManyState *state)
{
	state->job_table = store_open(TABLE_JOB);
	state->ticket_table =
		store_open(state->tmpl.visible_at > state->tmpl.now ? TABLE_DELAYED : TABLE_READY);
}

static void
close_tables(EnqueueManyState *state)
{
	store_close(state->ticket_table);
	store_close(state->job_table);
	state->ticket_table = state->job_table = NULL;
}

/*
 * Insert the deferred unique index entries, and reserve the keys if unique_for was specified.
 * Raises 23505 if another live job has taken a key since the lookup. Returns false if some other
 * kind of conflict has appeared (see unique_key.c).
 */
static bool
insert_key_index_entries(EnqueueManyState *state)
{
	TupleTableSlot *slot = store_insert_slot(state->job_table, 0);
	bool conflict = false;
	UniqueKeyContext unique;

	slot_set(slot, Anum_job_queue_id, Int32GetDatum(state->tmpl.queue->id));
	for (int i = 0; i < state->nkeys; i++)
	{
		UniqueKeySortItem *key = &state->sorted_keys[i];

		if (state->status[key->job_index])
			continue;
		CHECK_FOR_INTERRUPTS();
		slot_set(slot, Anum_job_unique_key, PointerGetDatum(key->key));
		store_insert_deferred_entry(state->job_table, slot, &state->tids[key->job_index]);
	}
	unique_key_begin(&unique, state->tmpl.queue, state->job_table, true);
	unique_key_prepare_lookups(&unique, state->nkeys);
	for (int i = 0; i < state->nkeys && !conflict; i++)
	{
		UniqueKeySortItem *key = &state->sorted_keys[i];

		if (state->status[key->job_index])
			continue;
		CHECK_FOR_INTERRUPTS();
		conflict = unique_key_find_conflicts(&unique, key->key);
		if (!conflict && state->tmpl.unique_for > 0)
			unique_key_reserve(&unique, key->key, state->ids[key->job_index], state->tmpl.name,
							   state->tmpl.now, state->tmpl.unique_for);
	}
	unique_key_end(&unique);
	return !conflict;
}

/* Subtransaction callback for the bulk insert. Returns false on a concurrent key conflict. */
static bool
try_insert_keyed_jobs(void *arg)
{
	EnqueueManyState *state = arg;
	bool written;

	open_tables(state);
	state->job_table->deferred_index = INDEX_JOB_UNIQUE_KEY;
	insert_all_jobs(state);
	written = insert_key_index_entries(state);
	close_tables(state);
	return written;
}

/*
 * Bulk-insert the jobs once their keys have been looked up. If another transaction has taken one of
 * the keys in the meantime, roll back the insert and return false.
 */
static bool
insert_keyed_jobs_in_subxact(EnqueueManyState *state)
{
	char *index = get_rel_name(installation_index_oid(TABLE_JOB, INDEX_JOB_UNIQUE_KEY));
	ErrorData *error;
	bool written = subtransaction_run(try_insert_keyed_jobs, state, &error);

	if (error)
	{
		/* Match by prefix, because REINDEX CONCURRENTLY adds a suffix to the index name. */
		bool retry = error->sqlerrcode == ERRCODE_UNIQUE_VIOLATION && error->constraint_name &&
					 strncmp(error->constraint_name, index, strlen(index)) == 0;

		/*
		 * If the user has added indexes to the table, all index entries are inserted in input order
		 * rather than key order. Concurrent calls can then deadlock, so retry.
		 */
		if (error->sqlerrcode == ERRCODE_T_R_DEADLOCK_DETECTED && state->job_table &&
			state->job_table->exec_state)
			retry = state->ndeadlocks++ < MAX_DEADLOCK_RETRIES;
		if (!retry)
			ReThrowError(error);
		FreeErrorData(error);
	}
	return written;
}

/* Assign IDs, in input order, to the jobs that have no status yet. */
static void
assign_ids(EnqueueManyState *state)
{
	for (int i = 0; i < state->njobs; i++)
		if (state->status[i] == NULL)
			state->ids[i] = state->first_id + i;
}

/* Insert the jobs when some have unique keys, retrying after concurrent conflicts. */
static void
enqueue_jobs_with_unique_keys(EnqueueManyState *state)
{
	sort_unique_keys(state);
	for (;;)
	{
		CHECK_FOR_INTERRUPTS();
		open_tables(state);
		check_key_conflicts(state);
		close_tables(state);
		DEBUG_POINT("keys-looked-at");
		if (insert_keyed_jobs_in_subxact(state))
			break;
		/* Discard the lookup results, which may now be stale. */
		for (int i = state->nkeys_done; i < state->nkeys; i++)
			state->status[state->sorted_keys[i].job_index] = NULL;
		assign_ids(state);
	}
}

/* Make the jobs join their groups in input order, even if some were enqueued in key order. */
static void
restore_group_order(EnqueueManyState *state)
{
	for (int i = 0; i < state->njobs; i++)
	{
		BacklogRow row;

		CHECK_FOR_INTERRUPTS();
		if (state->status[i] == status_duplicate || !state->group_keys[i] ||
			!backlog_cancel_join(state->ids[i], &row))
			continue;
		row.group_seq = 0;
		backlog_record_join(state->tmpl.queue, state->group_keys[i], &row);
	}
}

/* Record the dependencies and batch membership of the bulk-inserted jobs. */
static void
insert_dependency_rows(EnqueueManyState *state)
{
	int64 *ids = MemoryContextAllocHuge(CurrentMemoryContext, Max(state->njobs, 1) * sizeof(int64));
	int n = 0;

	for (int i = 0; i < state->njobs; i++)
		if (state->status[i] == NULL)
			ids[n++] = state->ids[i];
	enqueue_after_insert_rows(&state->tmpl.deps, state->tmpl.queue, ids, n);
	pfree(ids);
}

/* Emit an (ord, job_id, status) row for each job. */
static void
emit_result_rows(EnqueueManyState *state, ReturnSetInfo *rsinfo)
{
	Datum inserted = CStringGetTextDatum("inserted");

	for (int i = 0; i < state->njobs; i++)
	{
		const char *status = state->status[i];
		bool has_id = status != status_duplicate || state->tmpl.on_conflict != CONFLICT_SKIP;
		Datum values[3] = {Int32GetDatum(i + 1), Int64GetDatum(state->ids[i]), inserted};
		bool nulls[3] = {false, !has_id, false};

		if (status)
			values[2] = CStringGetTextDatum(status);
		tuplestore_putvalues(rsinfo->setResult, rsinfo->setDesc, values, nulls);
		if (status)
			pfree(DatumGetPointer(values[2]));
	}
}

/*
 * jobq.enqueue_many(): enqueue one job per element of a JSON array, preserving their order.
 *
 * Returns an (ord, job_id, status) row for each element. The status is 'inserted', 'duplicate' or
 * 'replaced'. In the last two cases, job_id is the job that holds the unique key.
 *
 * Errors: same as enqueue(), plus 22023 if the arrays differ in length.
 */
Datum
jobq_enqueue_many(PG_FUNCTION_ARGS)
{
	JobInputIterator iter;
	EnqueueManyState state;

	memset(&state, 0, sizeof(state));
	enqueue_parse_args(fcinfo, "enqueue_many", false, &state.tmpl);
	arg_not_null(fcinfo, ARG_PAYLOAD, "payloads");
	state.payloads = JsonbPGetDatum(PG_GETARG_JSONB_P(ARG_PAYLOAD));
	state.has_headers = !PG_ARGISNULL(ARG_HEADERS);
	if (state.has_headers)
		state.headers = JsonbPGetDatum(PG_GETARG_JSONB_P(ARG_HEADERS));
	state.njobs = input_iter_begin(&state, &iter);
	state.group_keys = get_key_array_arg(fcinfo, ARG_GROUP_KEY, "group_keys", state.njobs);
	state.unique_keys = get_key_array_arg(fcinfo, ARG_UNIQUE_KEY, "unique_keys", state.njobs);
	parse_costs_arg(fcinfo, &state);
	result_set_init(fcinfo);

	state.ids = palloc(Max(state.njobs, 1) * sizeof(int64));
	state.status = palloc0(Max(state.njobs, 1) * sizeof(char *));
	if (state.njobs > 0)
		state.first_id = id_allocate_for_jobs(state.tmpl.db, state.njobs);
	assign_ids(&state);
	if (state.unique_keys)
		enqueue_jobs_with_unique_keys(&state);
	else
	{
		open_tables(&state);
		insert_all_jobs(&state);
		close_tables(&state);
	}
	id_clear_inflight();
	if (state.enqueued_out_of_order && state.group_keys)
		restore_group_order(&state);
	insert_dependency_rows(&state);
	emit_result_rows(&state, (ReturnSetInfo *) fcinfo->resultinfo);
	xact_call_end(false);
	return (Datum) 0;
}
