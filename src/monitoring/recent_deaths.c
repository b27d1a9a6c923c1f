/*-------------------------------------------------------------------------
 *
 * recent_deaths.c
 *		Finds the latest dead letters of a queue, and sorts them by their errors, for problems().
 *
 * Dead jobs that have since been canceled or replaced need no attention, and are not in the index.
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

typedef struct ErrorKind
{
	char *kind;
	int jobs;
	int rank; /* how many kinds are more frequent */
} ErrorKind;

typedef struct Death
{
	int64 id;
	bool is_outdated;
	TimestampTz died;
	char *error;
	ErrorKind *kind;
} Death;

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

/* Counts an error among *n kinds, and returns its kind. The array has room for another one. */
static ErrorKind *
count_error(ErrorKind *kinds, int *n, const text *error)
{
	char *kind = text_to_cstring(store_error_kind(error));
	int i = 0;

	while (i < *n && strcmp(kinds[i].kind, kind) != 0)
		i++;
	if (i == *n)
		kinds[(*n)++] = (ErrorKind){.kind = kind};
	kinds[i].jobs++;
	return &kinds[i];
}

/* Ranks the kinds. Among those that are equally frequent, the alphabet decides. */
static void
rank_kinds(ErrorKind *kinds, int n)
{
	for (ErrorKind *a = kinds; a < kinds + n; a++)
		for (ErrorKind *b = kinds; b < kinds + n && a->rank < DEATH_CAUSES - 1; b++)
			a->rank += b->jobs > a->jobs || (b->jobs == a->jobs && strcmp(b->kind, a->kind) < 0);
}

/*
 * Sets the causes of the latest deaths of a queue, and returns the number of their jobs. What they
 * point to is in the current memory context.
 */
int
recent_deaths_find(const DeathSearch *search, int32 queue_id, DeathCause causes[DEATH_CAUSES])
{
	Death *deaths = palloc(search->max * sizeof(Death));
	ErrorKind *kinds = palloc(search->max * sizeof(ErrorKind));
	int nkinds = 0;
	int n = 0;
	StoreScan scan;

	begin_scan(&scan, search, queue_id);
	while (n < search->max && store_scan_back(&scan))
	{
		int64 id = DatumGetInt64(slot_value(scan.slot, Anum_dead_letter_id));
		bool is_outdated = slot_flag(scan.slot, Anum_dead_letter_outdated);
		text *error;

		CHECK_FOR_INTERRUPTS();
		if (bsearch(&id, search->skipped, search->nskipped, sizeof(int64), compare_ids))
			continue;
		error = store_dead_error(scan.slot);
		deaths[n++] = (Death){id, is_outdated,
							  DatumGetTimestampTz(slot_value(scan.slot, Anum_dead_letter_died)),
							  store_error_line(error), count_error(kinds, &nkinds, error)};
	}
	store_scan_end(&scan);

	rank_kinds(kinds, nkinds);
	memset(causes, 0, DEATH_CAUSES * sizeof(DeathCause));
	for (int i = 0; i < n; i++)
	{
		DeathCause *cause = &causes[deaths[i].kind->rank];

		if (cause->jobs == 0)
		{
			cause->ids = palloc(n * sizeof(int64));
			cause->error = deaths[i].error;
			cause->kind = deaths[i].kind->kind;
			cause->latest = deaths[i].id;
		}
		cause->jobs++;
		if (!deaths[i].is_outdated)
			cause->ids[cause->nids++] = deaths[i].id;
		cause->since = deaths[i].died;
	}
	causes[DEATH_CAUSES - 1].various = nkinds > DEATH_CAUSES;
	pfree(kinds);
	pfree(deaths);
	return n;
}
