/* recent_deaths.h: a queue's most recent dead letters, by error */
#ifndef JOBQ_RECENT_DEATHS_H
#define JOBQ_RECENT_DEATHS_H

#include "datatype/timestamp.h"

#include "store/store.h"

/* The most frequent errors are causes of their own. All others are the last cause together. */
#define DEATH_CAUSES 3

/* Which dead letters count. */
typedef struct DeathSearch
{
	StoreTable *dead;
	Snapshot snapshot;
	int max;              /* read this many of a queue's latest ones first */
	int max_per_kind;     /* if there are more, count up to this many of each error kind */
	const int64 *skipped; /* not those with these ids, which are sorted */
	int nskipped;
} DeathSearch;

typedef struct DeathCause
{
	int jobs;     /* 0: there is no such cause */
	bool capped;  /* jobs is a lower bound */
	int64 latest; /* the id of the last one that died */
	int nids;
	int64 *ids;        /* up to DeathSearch.max of those that are not outdated */
	bool more_ids;     /* ids may be incomplete */
	TimestampTz since; /* when the first of them died; 0: unknown */
	TimestampTz until; /* when the last of them died */
	char *error;       /* the first line of the latest error */
	char *kind;        /* the kind of that error */
	bool various;      /* the errors are not all of one kind */
} DeathCause;

extern bool recent_deaths_exist(const DeathSearch *search, int32 queue_id);
extern void recent_deaths_find(const DeathSearch *search, int32 queue_id,
							   DeathCause causes[DEATH_CAUSES]);

#endif
