/* lanes.h: the lanes in which ready tickets wait, and which lanes a worker takes */
#ifndef JOBQ_LANES_H
#define JOBQ_LANES_H

/* The lanes of a priority, as in the column lane of jobq_internal.ready. */
typedef enum JobqLane
{
	LANE_RETURNED = 0, /* jobs that wait again after an attempt, and delayed jobs that were due */
	LANE_FRESH = 1,    /* new jobs; the seq of the ticket is the id of the job */
	LANE_GROUP = 2,    /* groups */
	LANE_BULK = 3,     /* groups with a long backlog (isolate_above) */
	LANE_SUSPECT = 4,  /* suspects */
	LANE_SUSPECT_GROUP = 5, /* groups whose first job is a suspect */
	NUM_LANES               /* src/sql/restore.sql also has this limit */
} JobqLane;

/* SQL equivalents of lane_has_groups() and lane_has_suspects(), for jobq_internal.ready. */
#define SQL_LANE_HAS_GROUPS "lane IN (2, 3, 5)"
#define SQL_LANE_HAS_SUSPECTS "lane IN (4, 5)"

static inline bool
lane_has_groups(int lane)
{
	return lane >= LANE_GROUP && lane != LANE_SUSPECT;
}

static inline bool
lane_has_suspects(int lane)
{
	return lane >= LANE_SUSPECT;
}

/* Which jobs a worker takes: the argument groups of dequeue(). */
typedef enum GroupFilter
{
	GROUPS_ALL,
	GROUPS_SMALL, /* all but those of LANE_BULK */
	GROUPS_BIG,   /* only those of LANE_BULK */
	NUM_GROUP_FILTERS
} GroupFilter;

/* Returns true if a worker with this choice takes tickets of the lane. */
static inline bool
lane_matches_filter(GroupFilter filter, int lane)
{
	return filter == GROUPS_ALL || (filter == GROUPS_BIG) == (lane == LANE_BULK);
}

#endif
