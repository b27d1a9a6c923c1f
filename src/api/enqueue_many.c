/*-------------------------------------------------------------------------
 *
 * enqueue_many.c
 *		jobq.enqueue_many().
 *
 * If jobs have unique keys, the call first looks up all keys, in their sort order, so that two
 * calls that wait for each other's keys do not deadlock. Then it inserts the rows together in a
 * subtransaction. The rows enter the index of unique keys last, again in the order of the keys. If
 * another transaction has taken one of the keys since the lookup, the call rolls back the
 * subtransaction and starts again.
 *
 * If a key's existing job must be locked, that key and all earlier keys are enqueued individually
 * during the lookup. The call therefore never waits for one key while holding a later one.
 *
 * enqueue() uses speculative insertion instead, which leaves no trace if it fails. Doing that for
 * every row here would take twice as long.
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
#include "transaction/xact.h"

PG_FUNCTION_INFO_V1(jobq_enqueue_many);

/* Goes through the elements of a JSON array. n is their number. */
typedef struct ArrayWalk
{
	JsonbIterator *it;
	int n;
} ArrayWalk;

/*
 * Starts before the first element. Raises 22023 if this is not an array, or if it has too many
 * elements. what is the name of the argument.
 */
static void
walk_begin(ArrayWalk *walk, Jsonb *array, const char *what)
{
	JsonbValue v;

	if (!JB_ROOT_IS_ARRAY(array) || JB_ROOT_IS_SCALAR(array))
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("%s must be a JSON array", what),
				 errhint("Pass one element per job.")));
	walk->n = JB_ROOT_COUNT(array);
	if (walk->n > JOBQ_MAX_MANY)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("%s must not have more than %d elements", what, JOBQ_MAX_MANY)));
	walk->it = JsonbIteratorInit(&array->root);
	(void) JsonbIteratorNext(&walk->it, &v, true);
}

/* Returns the next element. With null_is_none, returns NULL for a JSON null. */
static Jsonb *
walk_next(ArrayWalk *walk, bool null_is_none)
{
	JsonbValue v;

	if (JsonbIteratorNext(&walk->it, &v, true) != WJB_ELEM)
		elog(ERROR, "unexpected end of JSON array");
	if (null_is_none && v.type == jbvNull)
		return NULL;
	return JsonbValueToJsonb(&v);
}

/*
 * Returns the elements of an array that has one for each job, and sets *nulls. Raises 22023 if it
 * does not have njobs elements. The argument is not null.
 */
static Datum *
elements_arg(FunctionCallInfo fcinfo, int argno, const char *what, int njobs, bool **nulls)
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
						errmsg("%s has %d elements but payloads has %d", what, n, njobs)));
	return elements;
}

/*
 * Returns an array with the key of each job, NULL for a job without a key. If the argument is null,
 * returns NULL. Raises 22023 if it does not have njobs elements, or if a key is empty or too long.
 */
static text **
keys_arg(FunctionCallInfo fcinfo, int argno, const char *what, int njobs)
{
	Datum *elements;
	bool *nulls;
	text **keys;

	if (PG_ARGISNULL(argno))
		return NULL;
	elements = elements_arg(fcinfo, argno, what, njobs, &nulls);
	keys = palloc(Max(njobs, 1) * sizeof(text *));
	for (int i = 0; i < njobs; i++)
		keys[i] = nulls[i] ? NULL : check_text(DatumGetTextPP(elements[i]), what, JOBQ_MAX_NAME);
	return keys;
}

/* Raises the errors of enqueue() for the payload and the headers of the job at a position. */
static void
check_input(const QueueInfo *queue, JobInput *input, int job)
{
	if (input->headers && !JB_ROOT_IS_OBJECT(input->headers))
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("headers of element %d must be a JSON object or null", job + 1)));
	if (enqueue_measure(queue, input))
		return;
	if (json_fit(input->payload, queue->max_payload_bytes) != JSON_FITS)
		queue_check_json(queue, input->payload, psprintf("payload of element %d", job + 1));
	if (input->headers && json_fit(input->headers, queue->max_payload_bytes) != JSON_FITS)
		queue_check_json(queue, input->headers, psprintf("headers of element %d", job + 1));
}

/* A unique key, and the position in the call of a job that asks for it. */
typedef struct KeyOrder
{
	const text *key;
	int job;
	int rank; /* of the jobs with the same key, that with the lowest rank counts */
} KeyOrder;

/* A call of enqueue_many(). Jobs are numbered by their position in the call, from 0. */
typedef struct Many
{
	JobTemplate t;
	int n;
	Datum payloads;
	Datum headers; /* only if with_headers is true */
	bool with_headers;
	Datum *costs; /* NULL: no job has one */
	bool *no_costs;
	text **group_keys;
	text **unique_keys; /* NULL: none. Then the fields from order to deadlocks are not used */
	int64 first_id;     /* of the n that the call has allocated */
	int64 *ids;
	const char **status; /* NULL: the job was or will be inserted */
	KeyOrder *order;     /* the unique keys, sorted */
	int nkeys;
	int settled;           /* so many of them are done, and are not looked up again */
	ItemPointerData *tids; /* addresses of the inserted rows */
	bool any_alone;        /* a job was enqueued before its turn */
	int deadlocks;
	StoreTable *job;
	StoreTable *tickets;
} Many;

#define MAX_DEADLOCKS 10

static const char duplicate[] = "duplicate";
static const char replaced[] = "replaced";
static const char added[] = "inserted"; /* by enqueue_unique() */

/* Goes through the payloads and headers of the jobs. */
typedef struct ManyWalk
{
	ArrayWalk payloads;
	ArrayWalk headers;
	bool with_headers;
} ManyWalk;

/*
 * Starts before the first job. Returns the number of jobs. Raises 22023 if payloads and headers
 * differ in length.
 */
static int
open_walk(const Many *m, ManyWalk *walk)
{
	walk_begin(&walk->payloads, DatumGetJsonbP(m->payloads), "payloads");
	walk->with_headers = m->with_headers;
	if (!walk->with_headers)
		return walk->payloads.n;
	walk_begin(&walk->headers, DatumGetJsonbP(m->headers), "headers");
	if (walk->headers.n != walk->payloads.n)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("headers has %d elements but payloads has %d", walk->headers.n,
							   walk->payloads.n)));
	return walk->payloads.n;
}

/* Reads the argument costs. Raises 22023 if it has a wrong length or a negative element. */
static void
read_costs(FunctionCallInfo fcinfo, Many *m)
{
	if (PG_ARGISNULL(ARG_COST))
		return;
	m->costs = elements_arg(fcinfo, ARG_COST, "costs", m->n, &m->no_costs);
	for (int i = 0; i < m->n; i++)
		if (!m->no_costs[i] && DatumGetInt32(m->costs[i]) < 0)
			ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
							errmsg("cost of element %d must not be negative", i + 1)));
}

static NullableDatum
cost_of(const Many *m, int job)
{
	if (m->costs == NULL)
		return (NullableDatum){.isnull = true};
	return (NullableDatum){.value = m->costs[job], .isnull = m->no_costs[job]};
}

/* Reads the next job. job is its position. */
static void
next_input(const Many *m, ManyWalk *walk, int job, JobInput *input)
{
	input->payload = walk_next(&walk->payloads, false);
	input->headers = walk->with_headers ? walk_next(&walk->headers, true) : NULL;
	input->group_key = m->group_keys ? m->group_keys[job] : NULL;
	input->unique_key = m->unique_keys ? m->unique_keys[job] : NULL;
	input->cost = cost_of(m, job);
	input->id = m->ids[job];
	input->bytes = 0;
}

static int
by_key(const void *a, const void *b)
{
	const KeyOrder *x = a;
	const KeyOrder *y = b;
	int result = compare_keys(x->key, y->key);

	return result != 0 ? result : x->rank - y->rank;
}

/* Sorts the unique keys of the jobs. */
static void
order_keys(Many *m)
{
	m->tids = palloc(Max(m->n, 1) * sizeof(ItemPointerData));
	m->order = palloc(Max(m->n, 1) * sizeof(KeyOrder));
	for (int i = 0; i < m->n; i++)
	{
		if (m->unique_keys[i] == NULL)
			continue;
		m->order[m->nkeys].key = m->unique_keys[i];
		m->order[m->nkeys].rank = m->t.on_conflict == CONFLICT_REPLACE ? -i : i;
		m->order[m->nkeys++].job = i;
	}
	qsort(m->order, m->nkeys, sizeof(KeyOrder), by_key);
}

/*
 * The next key of this call that is in the index. Keys before it are free, so they need no lookup
 * of their own.
 *
 * One search finds this key, but reads a page of index entries. This is worth it only if it saves
 * some lookups. If many keys are in the index, the call looks up the next ones singly for a while,
 * and then searches again.
 */
typedef struct UsedKey
{
	text *key;
	bool none;          /* no other key of the call is in the index */
	int skipped;        /* number of lookups that the last search was used for */
	int single_lookups; /* number of keys to look up without a search */
} UsedKey;

#define MIN_SKIPPED 8
#define SINGLE_LOOKUPS 64

/*
 * Returns false if a key is not in the index, so that no lookup is necessary. Keys must come in
 * their sort order. last is the last key of the call.
 */
static bool
may_be_used(UniqueWork *u, UsedKey *used, const text *key, const text *last)
{
	if (used->none || used->single_lookups-- > 0)
		return !used->none;
	if (used->key && compare_keys(used->key, key) < 0)
	{
		pfree(used->key);
		used->key = NULL;
		if (used->skipped < MIN_SKIPPED)
		{
			used->single_lookups = SINGLE_LOOKUPS;
			return true;
		}
	}
	if (used->key == NULL)
	{
		used->key = unique_next(u, key, last);
		used->none = used->key == NULL;
		used->skipped = 0;
	}
	used->skipped++;
	return !used->none && same_key(used->key, key);
}

/* Enqueues a job by itself. */
static void
enqueue_alone(Many *m, int job)
{
	MemoryContext context =
		AllocSetContextCreate(CurrentMemoryContext, "jobq enqueue alone", ALLOCSET_DEFAULT_SIZES);
	MemoryContext old = MemoryContextSwitchTo(context);
	JobInput input = {.group_key = m->group_keys ? m->group_keys[job] : NULL,
					  .unique_key = m->unique_keys[job],
					  .cost = cost_of(m, job),
					  .id = m->ids[job]};
	Enqueued result;
	JsonbValue *headers =
		m->with_headers ? getIthJsonbValueFromContainer(&DatumGetJsonbP(m->headers)->root, job)
						: NULL;

	input.payload =
		JsonbValueToJsonb(getIthJsonbValueFromContainer(&DatumGetJsonbP(m->payloads)->root, job));
	input.headers = headers && headers->type != jbvNull ? JsonbValueToJsonb(headers) : NULL;
	check_input(m->t.queue, &input, job);
	result = enqueue_unique(&m->t, &input);
	m->status[job] = result == ENQUEUED_NEW        ? added
					 : result == ENQUEUED_REPLACED ? replaced
												   : duplicate;
	m->any_alone |= result != ENQUEUED_DUPLICATE;
	m->ids[job] = input.id;
	MemoryContextSwitchTo(old);
	MemoryContextDelete(context);
}

/* Enqueues the jobs up to this position in m->order, one by one. Their keys were looked up. */
static void
settle_keys(Many *m, int last)
{
	for (; m->settled <= last; m->settled++)
	{
		KeyOrder *key = &m->order[m->settled];

		if (m->status[key->job] == NULL)
			enqueue_alone(m, key->job);
		else if (m->settled > 0 && same_key(key[-1].key, key->key))
			m->ids[key->job] = m->ids[key[-1].job];
	}
}

/*
 * Looks up all unique keys. If a key is taken, sets the status of its job, and its id to that of
 * the job that has the key. If two jobs of the call have the same key, the first one gets it, or
 * with on_conflict 'replace' the last one. Raises the error of enqueue_check_duplicate().
 */
static void
look_up_keys(Many *m)
{
	bool replaces = m->t.on_conflict == CONFLICT_REPLACE;
	UsedKey used = {0};
	UniqueWork u;

	unique_begin(&u, m->t.queue, m->job, true);
	unique_expect(&u, m->nkeys);
	for (int i = m->settled; i < m->nkeys; i++)
	{
		KeyOrder *key = &m->order[i];
		bool repeated = i > 0 && same_key(key[-1].key, key->key);
		int64 holder;

		if (repeated)
			holder = m->ids[key[-1].job];
		else if (!may_be_used(&u, &used, key->key, m->order[m->nkeys - 1].key) &&
				 !unique_find_traces(&u, key->key))
			continue;
		else
		{
			bool is_free = enqueue_key_is_free(&m->t, &u, key->key, &holder);

			if (is_free && u.traces.dead == 0 && u.traces.leaving == 0)
				continue;
			if (is_free || replaces)
			{
				store_unique_end(&u.lookup);
				settle_keys(m, i);
				continue;
			}
		}
		enqueue_check_duplicate(&m->t, repeated ? NULL : &u, key->key, holder);
		m->status[key->job] = duplicate;
		m->ids[key->job] = holder;
	}
	unique_end(&u);
}

/* Inserts the next n jobs, from position first on, with their tickets. */
static void
insert_batch(Many *m, ManyWalk *walk, int first, int n)
{
	JobInput inputs[STORE_BATCH];
	int positions[STORE_BATCH];
	int kept = 0;

	for (int i = 0; i < n; i++)
	{
		JobInput *input = &inputs[kept];

		next_input(m, walk, first + i, input);
		check_input(m->t.queue, input, first + i);
		if (m->status[first + i] == NULL)
			positions[kept++] = first + i;
	}
	if (kept == 0)
		return;
	for (int i = 0; i < kept; i++)
		enqueue_fill(store_slot(m->job, i), &m->t, &inputs[i]);
	store_insert(m->job, m->job->slots, kept);
	for (int i = 0; i < kept && m->tids; i++)
		m->tids[positions[i]] = m->job->slots[i]->tts_tid;
	enqueue_write_tickets(&m->t, m->tickets, inputs, m->job->slots, kept);
}

/* Inserts all jobs, in batches. */
static void
insert_all(Many *m)
{
	MemoryContext batch =
		AllocSetContextCreate(CurrentMemoryContext, "jobq enqueue batch", ALLOCSET_DEFAULT_SIZES);
	MemoryContext old;
	ManyWalk walk;

	(void) open_walk(m, &walk);
	/* The slots must outlive the memory context of a batch. */
	store_make_slots(m->job, Min(m->n, STORE_BATCH));
	store_make_slots(m->tickets, Min(m->n, STORE_BATCH));
	for (int i = 0; i < m->n; i += STORE_BATCH)
	{
		CHECK_FOR_INTERRUPTS();
		old = MemoryContextSwitchTo(batch);
		insert_batch(m, &walk, i, Min(STORE_BATCH, m->n - i));
		MemoryContextSwitchTo(old);
		MemoryContextReset(batch);
	}
	MemoryContextDelete(batch);
}

static void
open_tables(Many *m)
{
	m->job = store_open(TABLE_JOB);
	m->tickets = store_open(m->t.visible_at > m->t.now ? TABLE_DELAYED : TABLE_READY);
}

static void
close_tables(Many *m)
{
	store_close(m->tickets);
	store_close(m->job);
	m->tickets = m->job = NULL;
}

/*
 * Adds the rows to the index of unique keys, and reserves the keys if the call asks for it. Raises
 * 23505 if another job has taken a key since the lookup. Returns false if a key has got traces
 * since then (unique_key.c).
 */
static bool
enter_keys(Many *m)
{
	TupleTableSlot *slot = store_slot(m->job, 0);
	bool came = false;
	UniqueWork u;

	slot_set(slot, Anum_job_queue_id, Int32GetDatum(m->t.queue->id));
	for (int i = 0; i < m->nkeys; i++)
	{
		KeyOrder *key = &m->order[i];

		if (m->status[key->job])
			continue;
		CHECK_FOR_INTERRUPTS();
		slot_set(slot, Anum_job_unique_key, PointerGetDatum(key->key));
		store_enter_deferred(m->job, slot, &m->tids[key->job]);
	}
	unique_begin(&u, m->t.queue, m->job, true);
	unique_expect(&u, m->nkeys);
	for (int i = 0; i < m->nkeys && !came; i++)
	{
		KeyOrder *key = &m->order[i];

		if (m->status[key->job])
			continue;
		CHECK_FOR_INTERRUPTS();
		came = unique_find_traces(&u, key->key);
		if (!came && m->t.unique_for > 0)
			unique_reserve(&u, key->key, m->ids[key->job], m->t.now, m->t.unique_for);
	}
	unique_end(&u);
	return !came;
}

/* Returns false if another transaction has inserted one of the keys. */
static bool
try_insert(void *arg)
{
	Many *m = arg;
	bool written;

	open_tables(m);
	m->job->deferred = INDEX_JOB_UNIQUE_KEY;
	insert_all(m);
	written = enter_keys(m);
	close_tables(m);
	return written;
}

/*
 * Inserts the jobs after the lookup of their keys. Returns false if another transaction has taken
 * one of the keys since then. The subtransaction is rolled back then, and nothing is inserted.
 */
static bool
insert_unique(Many *m)
{
	char *index = get_rel_name(installation_index_oid(TABLE_JOB, INDEX_JOB_UNIQUE_KEY));
	ErrorData *error;
	bool written = subtransaction_run(try_insert, m, &error);

	if (error)
	{
		/* REINDEX CONCURRENTLY adds a suffix to the name of the index. */
		bool again = error->sqlerrcode == ERRCODE_UNIQUE_VIOLATION && error->constraint_name &&
					 strncmp(error->constraint_name, index, strlen(index)) == 0;

		/*
		 * If the table has indexes that are not jobq's own, the rows enter all indexes at once, in
		 * the order of the jobs. So two calls can deadlock, and this one tries again.
		 */
		if (error->sqlerrcode == ERRCODE_T_R_DEADLOCK_DETECTED && m->job && m->job->generic)
			again = m->deadlocks++ < MAX_DEADLOCKS;
		if (!again)
			ReThrowError(error);
		FreeErrorData(error);
	}
	return written;
}

/* Gives each job that has no status its own id, so that the ids have the order of the array. */
static void
assign_ids(Many *m)
{
	for (int i = 0; i < m->n; i++)
		if (m->status[i] == NULL)
			m->ids[i] = m->first_id + i;
}

/* Inserts jobs of which some have unique keys. */
static void
enqueue_with_keys(Many *m)
{
	order_keys(m);
	for (;;)
	{
		CHECK_FOR_INTERRUPTS();
		open_tables(m);
		look_up_keys(m);
		close_tables(m);
		DEBUG_POINT("keys-looked-at");
		if (insert_unique(m))
			break;
		/* The results of the lookups may be out of date, so forget them. */
		for (int i = m->settled; i < m->nkeys; i++)
			m->status[m->order[i].job] = NULL;
		assign_ids(m);
	}
}

/* Lets the jobs join their groups in the order of the array, and not in that of their keys. */
static void
restore_order(Many *m)
{
	for (int i = 0; i < m->n; i++)
	{
		BacklogRow row;

		CHECK_FOR_INTERRUPTS();
		if (m->status[i] == duplicate || !m->group_keys[i] || !backlog_forget(m->ids[i], &row))
			continue;
		row.group_seq = 0;
		backlog_join(m->t.queue, m->group_keys[i], &row);
	}
}

/* Writes what the inserted jobs wait for, and that their batch waits for them. */
static void
attach(Many *m)
{
	int64 *ids = MemoryContextAllocHuge(CurrentMemoryContext, Max(m->n, 1) * sizeof(int64));
	int n = 0;

	for (int i = 0; i < m->n; i++)
		if (m->status[i] == NULL)
			ids[n++] = m->ids[i];
	enqueue_after_attach(&m->t.after, m->t.queue, ids, n);
	pfree(ids);
}

/* Returns a row (ord, job_id, status) for each job. */
static void
return_rows(Many *m, ReturnSetInfo *rsinfo)
{
	Datum inserted = CStringGetTextDatum("inserted");

	for (int i = 0; i < m->n; i++)
	{
		const char *status = m->status[i];
		bool has_id = status != duplicate || m->t.on_conflict != CONFLICT_SKIP;
		Datum values[3] = {Int32GetDatum(i + 1), Int64GetDatum(m->ids[i]), inserted};
		bool nulls[3] = {false, !has_id, false};

		if (status)
			values[2] = CStringGetTextDatum(status);
		tuplestore_putvalues(rsinfo->setResult, rsinfo->setDesc, values, nulls);
		if (status)
			pfree(DatumGetPointer(values[2]));
	}
}

/*
 * jobq.enqueue_many(): enqueues one job for each element of a JSON array, in the order of the
 * array. Returns a row (ord, job_id, status) for each. The status is 'inserted', or else
 * 'duplicate' or 'replaced', with the id of the job that has the unique key.
 *
 * Errors: those of enqueue(); 22023 if the arrays differ in length.
 */
Datum
jobq_enqueue_many(PG_FUNCTION_ARGS)
{
	ManyWalk walk;
	Many m;

	memset(&m, 0, sizeof(m));
	enqueue_read(fcinfo, "enqueue_many", false, &m.t);
	arg_not_null(fcinfo, ARG_PAYLOAD, "payloads");
	m.payloads = JsonbPGetDatum(PG_GETARG_JSONB_P(ARG_PAYLOAD));
	m.with_headers = !PG_ARGISNULL(ARG_HEADERS);
	if (m.with_headers)
		m.headers = JsonbPGetDatum(PG_GETARG_JSONB_P(ARG_HEADERS));
	m.n = open_walk(&m, &walk);
	m.group_keys = keys_arg(fcinfo, ARG_GROUP_KEY, "group_keys", m.n);
	m.unique_keys = keys_arg(fcinfo, ARG_UNIQUE_KEY, "unique_keys", m.n);
	read_costs(fcinfo, &m);
	result_begin(fcinfo);

	m.ids = palloc(Max(m.n, 1) * sizeof(int64));
	m.status = palloc0(Max(m.n, 1) * sizeof(char *));
	if (m.n > 0)
		m.first_id = id_allocate_jobs(m.t.db, m.n);
	assign_ids(&m);
	if (m.unique_keys)
		enqueue_with_keys(&m);
	else
	{
		open_tables(&m);
		insert_all(&m);
		close_tables(&m);
	}
	id_jobs_done();
	if (m.any_alone && m.group_keys)
		restore_order(&m);
	attach(&m);
	return_rows(&m, (ReturnSetInfo *) fcinfo->resultinfo);
	xact_call_end(false);
	return (Datum) 0;
}
