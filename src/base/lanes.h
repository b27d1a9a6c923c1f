/* lanes.h: lanes, which partition a queue's ready tickets by kind of work */
#ifndef JOBQ_LANES_H
#define JOBQ_LANES_H

/* Values of jobq_internal.ready.lane. Each priority has its own set of lanes. */
typedef enum JobqLane
{
	LANE_RETURNED = 0,      /* requeued jobs, and delayed jobs that have come due */
	LANE_FRESH = 1,         /* new jobs, whose ticket uses the job ID as its seq */
	LANE_GROUP = 2,         /* ordinary groups */
	LANE_BULK = 3,          /* groups with a long backlog (isolate_above) */
	LANE_SUSPECT = 4,       /* jobs suspected of crashing workers */
	LANE_SUSPECT_GROUP = 5, /* groups whose first job is a suspect */
	NUM_LANES               /* keep in sync with src/sql/restore.sql */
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

/* Values of dequeue()'s "groups" argument, which restricts the lanes to claim from. */
typedef enum GroupFilter
{
	GROUPS_ALL,
	GROUPS_SMALL, /* every lane except LANE_BULK */
	GROUPS_BIG,   /* LANE_BULK only */
	NUM_GROUP_FILTERS
} GroupFilter;

/* May a worker with this filter claim tickets from the lane? */
static inline bool
lane_matches_filter(GroupFilter filter, int lane)
{
	return filter == GROUPS_ALL || (filter == GROUPS_BIG) == (lane == LANE_BULK);
}

#endif
