/*-------------------------------------------------------------------------
 *
 * queue_set.c
 *		Finds the queues for the names and patterns of dequeue_any() and wait().
 *
 * A pattern is a prefix followed by an asterisk, and matches only queues that the user may dequeue
 * from. It skips dead-letter queues and queues with in-database handlers, whose jobs are not meant
 * for arbitrary workers. If several entries match a queue, the most specific one wins.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "common/pg_prng.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/memutils.h"

#include "api/queue_set.h"
#include "base/args.h"
#include "cache/installation.h"
#include "cache/privileges.h"
#include "cache/spi.h"

/* The ids of the queues that patterns can match, and installation_generation when they were read. */
static int32 *candidate_ids = NULL;
static int ncandidates = 0;
static uint32 candidates_generation = 0;

static void
queue_set_init(QueueSet *set, int nnames, bool exact_names)
{
	set->nnames = set->capacity = nnames;
	set->exact_names = exact_names;
	set->nqueues = 0;
	set->queues = palloc(nnames * sizeof(QueueInfo *));
	set->name_indexes = palloc(nnames * sizeof(int));
	for (int i = 0; i < nnames; i++)
		set->max_jobs[i] = PG_INT32_MAX;
}

/* Makes a set of one queue, in the current memory context. */
void
queue_set_from_name(QueueSet *set, text *name)
{
	set->names[0] = name;
	queue_set_init(set, 1, true);
}

/* Does the same for an array of names and patterns. Raises the errors of arg_queue_names(). */
void
queue_set_from_arg(QueueSet *set, FunctionCallInfo fcinfo, int argno)
{
	queue_set_init(set, arg_queue_names(fcinfo, argno, set->names), false);
}

static void
add_queue(QueueSet *set, QueueInfo *queue, int name_index)
{
	if (set->max_jobs[name_index] == 0)
		return;
	if (set->nqueues == set->capacity)
	{
		set->capacity *= 2;
		set->queues = repalloc(set->queues, set->capacity * sizeof(QueueInfo *));
		set->name_indexes = repalloc(set->name_indexes, set->capacity * sizeof(int));
	}
	set->queues[set->nqueues] = queue;
	set->name_indexes[set->nqueues++] = name_index;
}

static void
refresh_candidates(void)
{
	static SpiStatement statement = {
		.sql = "SELECT id FROM jobq_internal.queue EXCEPT SELECT dead_letter_queue"
			   " FROM jobq_internal.queue"
			   " EXCEPT SELECT queue_id FROM jobq_internal.handler ORDER BY 1",
		.expected = SPI_OK_SELECT};
	uint32 generation = installation_generation; /* from before the table is read */
	int32 *old = candidate_ids;
	SpiScope scope;
	bool isnull;
	int n;

	if (candidates_generation == generation)
		return;
	spi_begin(&scope);
	n = (int) spi_run(&statement, NULL, NULL);
	candidate_ids = MemoryContextAlloc(CacheMemoryContext, Max(n, 1) * sizeof(int32));
	for (ncandidates = 0; ncandidates < n; ncandidates++)
		candidate_ids[ncandidates] = DatumGetInt32(spi_value(ncandidates, 1, &isnull));
	spi_end(&scope);
	if (old)
		pfree(old);
	candidates_generation = generation;
}

/* Returns the position of the most specific element that matches a queue, or -1 if none does. */
static int
find_best_match(const QueueSet *set, const char *queue)
{
	int best = -1;
	int longest = -1;

	for (int i = 0; i < set->nnames; i++)
	{
		bool is_pattern = queue_name_is_pattern(set->names[i]);
		int length = VARSIZE_ANY_EXHDR(set->names[i]) - is_pattern;

		if (length > 0 && strncmp(queue, VARDATA_ANY(set->names[i]), length) != 0)
			continue;
		if (!is_pattern && queue[length] == '\0')
			return i;
		if (is_pattern && length > longest)
		{
			best = i;
			longest = length;
		}
	}
	return best;
}

/* Adds the queues of the pattern at this position, in a random order so that none has to wait. */
static void
add_matching_queues(QueueSet *set, int name_index)
{
	int first = set->nqueues;

	refresh_candidates();
	for (int i = 0; i < ncandidates; i++)
	{
		QueueInfo *queue = queue_by_id(candidate_ids[i]);

		if (queue && find_best_match(set, queue->name) == name_index &&
			privileges_held(queue, PRIVILEGE_CONSUME))
			add_queue(set, queue, name_index);
	}
	for (int i = set->nqueues - 1; i > first; i--)
	{
		int other = (int) pg_prng_uint64_range(&pg_global_prng_state, first, i);
		QueueInfo *queue = set->queues[i];

		set->queues[i] = set->queues[other];
		set->queues[other] = queue;
	}
}

/*
 * Finds the queues that belong to the set now. The caller has called check_call_allowed().
 *
 * Raises 42501 if the user may not take jobs from a queue that the set names. A name without a
 * queue counts as an empty queue if the user may create it. Otherwise, and in a literal set, this
 * raises 42501 or 42704.
 */
void
queue_set_resolve(QueueSet *set)
{
	set->nqueues = 0;
	set->can_grow = false;
	set->generation = installation_generation;
	for (int i = 0; i < set->nnames; i++)
	{
		text *name = set->names[i];

		if (!set->exact_names && queue_name_is_pattern(name))
		{
			add_matching_queues(set, i);
			set->can_grow = true;
		}
		else if (!set->exact_names && queue_find(name) == NULL &&
				 privileges_may_create_queue(GetUserId()))
			set->can_grow = true;
		else
			add_queue(set, privileges_require_queue(name, PRIVILEGE_CONSUME), i);
	}
}

/*
 * Returns the QueueInfo of each queue from which the user may take jobs, and that an element of an
 * array argument names or matches. The array can have any length. Raises 22004 for nulls.
 */
List *
get_consumable_queues(FunctionCallInfo fcinfo, int argno)
{
	List *queues = NIL;
	char **names;
	int n;

	arg_not_null(fcinfo, argno, "queues");
	names = text_array_to_cstrings(PG_GETARG_ARRAYTYPE_P(argno), "queues", &n);
	for (int i = 0; i < n; i++)
	{
		text *name = cstring_to_text(names[i]);
		QueueSet set;
		QueueInfo *queue;

		CHECK_FOR_INTERRUPTS();
		queue_set_from_name(&set, name);
		if (queue_name_is_pattern(name))
			add_matching_queues(&set, 0);
		else if ((queue = queue_find(name)) && privileges_held(queue, PRIVILEGE_CONSUME))
			add_queue(&set, queue, 0);
		for (int j = 0; j < set.nqueues; j++)
			queues = list_append_unique_ptr(queues, set.queues[j]);
	}
	return queues;
}
