/*-------------------------------------------------------------------------
 *
 * recent_deaths.c
 *		Groups a queue's dead jobs by error kind, for problems().
 *
 * Usually there are few dead jobs, and one scan reads them all. Otherwise the index by error kind
 * gives each kind's first death exactly, and its count up to a limit. The kinds among the latest
 * deaths go first, so that thousands of old kinds cannot hide a new outage.
 *
 * Dead jobs that have since been canceled or replaced need no attention, and are not counted.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/stratnum.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/timestamp.h"

#include "monitoring/recent_deaths.h"

/* Looking up an error kind costs about as much as counting this many rows. */
#define KIND_COST 20

static void
begin_scan(StoreScan *scan, const DeathSearch *search, int32 queue_id)
{
	ScanKeyData key;

	ScanKeyInit(&key, 1, BTEqualStrategyNumber, F_INT4EQ, Int32GetDatum(queue_id));
	store_scan_begin(scan, search->dead, INDEX_DEAD_LETTER_OPEN, search->snapshot, &key, 1);
}

/* Returns true if the queue has a dead letter that needs a person, even if it is a skipped one. */
bool
recent_deaths_exist(const DeathSearch *search, int32 queue_id)
{
	StoreScan scan;
	bool found;

	begin_scan(&scan, search, queue_id);
	found = store_scan_back(&scan);
	store_scan_end(&scan);
	return found;
}

static int
compare_ids(const void *a, const void *b)
{
	return (*(const int64 *) a > *(const int64 *) b) - (*(const int64 *) a < *(const int64 *) b);
}

/* Returns true if a dead job satisfies the predicate of dead_letter_open, and is not skipped. */
static bool
needs_attention(const DeathSearch *search, TupleTableSlot *row)
{
	int64 id = DatumGetInt64(slot_value(row, Anum_dead_letter_id));

	CHECK_FOR_INTERRUPTS();
	if (slot_flag(row, Anum_dead_letter_outdated) &&
		strcmp(text_to_cstring(slot_text(row, Anum_dead_letter_reason)), "expired") != 0)
		return false;
	return bsearch(&id, search->skipped, search->nskipped, sizeof(int64), compare_ids) == NULL;
}

static TimestampTz
died(TupleTableSlot *row)
{
	return DatumGetTimestampTz(slot_value(row, Anum_dead_letter_died));
}

/* Returns the DeathCause in *kinds for a dead job's error kind, appending one if necessary. */
static DeathCause *
cause_of(const DeathSearch *search, List **kinds, TupleTableSlot *row)
{
	char *kind = text_to_cstring(store_error_kind(store_dead_error(row)));
	DeathCause *cause;
	ListCell *lc;

	foreach (lc, *kinds)
	{
		cause = lfirst(lc);
		if (strcmp(cause->kind, kind) == 0)
			return cause;
	}
	cause = palloc(sizeof(DeathCause));
	*cause = (DeathCause){.kind = kind, .ids = palloc(search->max * sizeof(int64))};
	*kinds = lappend(*kinds, cause);
	return cause;
}

static void
add_id(const DeathSearch *search, DeathCause *cause, int64 id)
{
	if (cause->nids < search->max)
		cause->ids[cause->nids++] = id;
	else
		cause->more_ids = true;
}

/* Counts a dead job. The latest job must be added first. */
static void
add_death(const DeathSearch *search, DeathCause *cause, TupleTableSlot *row)
{
	int64 id = DatumGetInt64(slot_value(row, Anum_dead_letter_id));

	if (cause->jobs++ == 0)
	{
		cause->error = store_error_line(store_dead_error(row));
		cause->latest = id;
		cause->until = died(row);
	}
	if (!slot_flag(row, Anum_dead_letter_outdated))
		add_id(search, cause, id);
	cause->since = died(row);
}

/* Adds a queue's latest deaths to *kinds. Returns true if it has no others. */
static bool
count_latest(const DeathSearch *search, int32 queue_id, List **kinds)
{
	StoreScan scan;
	int n = 0;

	begin_scan(&scan, search, queue_id);
	while (n <= search->max && store_scan_back(&scan))
		if (needs_attention(search, scan.slot) && n++ < search->max)
			add_death(search, cause_of(search, kinds, scan.slot), scan.slot);
	store_scan_end(&scan);
	return n <= search->max;
}

/* Counts the jobs of one error kind from scratch, and finds the first. Returns the cost in rows. */
static int
count_kind(const DeathSearch *search, int32 queue_id, DeathCause *cause)
{
	ScanKeyData keys[3];
	StoreScan scan;
	int rows = 0;

	ScanKeyInit(&keys[0], 1, BTEqualStrategyNumber, F_INT4EQ, Int32GetDatum(queue_id));
	ScanKeyInit(&keys[1], 2, BTEqualStrategyNumber, F_TEXTEQ, CStringGetTextDatum(cause->kind));
	ScanKeyInit(&keys[2], 3, BTLessEqualStrategyNumber, F_TIMESTAMPTZ_LE,
				TimestampTzGetDatum(cause->jobs > 0 ? cause->until : DT_NOEND));
	cause->jobs = cause->nids = 0;
	cause->more_ids = false;
	store_scan_begin(&scan, search->dead, INDEX_DEAD_LETTER_ERROR, search->snapshot, keys, 3);
	while (store_scan_back(&scan) && rows++ < search->max_per_kind)
		if (needs_attention(search, scan.slot))
			add_death(search, cause, scan.slot);
	store_scan_end(&scan);
	cause->capped = rows > search->max_per_kind;
	if (cause->capped)
	{
		cause->more_ids = true;
		cause->since = 0;
		store_scan_begin(&scan, search->dead, INDEX_DEAD_LETTER_ERROR, search->snapshot, keys, 2);
		for (int i = 0; i < rows && cause->since == 0 && store_scan_next(&scan); i++)
			if (needs_attention(search, scan.slot))
				cause->since = died(scan.slot);
		store_scan_end(&scan);
	}
	return KIND_COST + rows;
}

/* Returns the error kind that follows `after` in the index, or NULL. Pass NULL for the first. */
static DeathCause *
next_kind(const DeathSearch *search, int32 queue_id, List **kinds, const DeathCause *after)
{
	DeathCause *cause = NULL;
	ScanKeyData keys[2];
	StoreScan scan;

	ScanKeyInit(&keys[0], 1, BTEqualStrategyNumber, F_INT4EQ, Int32GetDatum(queue_id));
	if (after)
		ScanKeyInit(&keys[1], 2, BTGreaterStrategyNumber, F_TEXT_GT,
					CStringGetTextDatum(after->kind));
	store_scan_begin(&scan, search->dead, INDEX_DEAD_LETTER_ERROR, search->snapshot, keys,
					 after ? 2 : 1);
	if (store_scan_next(&scan))
		cause = cause_of(search, kinds, scan.slot);
	store_scan_end(&scan);
	return cause;
}

/* Recounts *kinds, and then adds the queue's other kinds. Returns true if it found them all. */
static bool
count_by_kind(const DeathSearch *search, int32 queue_id, List **kinds)
{
	int budget = DEATH_CAUSES * search->max_per_kind;
	DeathCause *cause;
	ListCell *lc;

	foreach (lc, *kinds)
	{
		cause = lfirst(lc);
		cause->capped = cause->more_ids = true;
		cause->since = 0;
		if (budget > 0)
			budget -= count_kind(search, queue_id, cause);
	}
	for (cause = NULL; budget > 0; budget--)
	{
		cause = next_kind(search, queue_id, kinds, cause);
		if (cause == NULL)
			return true;
		if (cause->jobs == 0)
			budget -= count_kind(search, queue_id, cause);
	}
	return false;
}

/* Sorts the most frequent kinds first, and then alphabetically. */
static int
compare_causes(const ListCell *x, const ListCell *y)
{
	const DeathCause *a = lfirst(x);
	const DeathCause *b = lfirst(y);

	return a->jobs != b->jobs ? b->jobs - a->jobs : strcmp(a->kind, b->kind);
}

static void
merge_cause(const DeathSearch *search, DeathCause *into, const DeathCause *other)
{
	into->various = true;
	into->jobs += other->jobs;
	into->capped |= other->capped;
	into->more_ids |= other->more_ids;
	into->since = Min(into->since, other->since);
	for (int i = 0; i < other->nids; i++)
		add_id(search, into, other->ids[i]);
	if (other->until > into->until)
	{
		into->until = other->until;
		into->latest = other->latest;
		into->error = other->error;
	}
}

/* Sets the causes of a queue's dead jobs. What they point to is in the current memory context. */
void
recent_deaths_find(const DeathSearch *search, int32 queue_id, DeathCause causes[DEATH_CAUSES])
{
	DeathCause *rest = &causes[DEATH_CAUSES - 1];
	List *kinds = NIL;
	bool complete = count_latest(search, queue_id, &kinds);

	if (!complete)
	{
		list_sort(kinds, compare_causes);
		complete = count_by_kind(search, queue_id, &kinds);
	}
	list_sort(kinds, compare_causes);
	memset(causes, 0, DEATH_CAUSES * sizeof(DeathCause));
	for (int i = 0; i < list_length(kinds); i++)
	{
		const DeathCause *cause = list_nth(kinds, i);

		if (i < DEATH_CAUSES)
			causes[i] = *cause;
		else if (cause->jobs > 0)
			merge_cause(search, rest, cause);
	}
	if (rest->various && !complete)
	{
		rest->capped = true;
		rest->since = 0;
	}
}
