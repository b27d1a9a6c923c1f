/*-------------------------------------------------------------------------
 *
 * job_graph.c
 *		jobq._graph(): selects the jobs for the dashboard's dependency graph.
 *
 * Jobs are added in order of importance until the graph is full: the paths to failed jobs that
 * block the given job, then its dependencies and dependents breadth first, and then the rest of its
 * workflow. A large fan-in or fan-out contributes only a few jobs, and the others are counted.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_type.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/snapmgr.h"
#include "utils/tuplestore.h"

#include "base/result.h"
#include "cache/installation.h"
#include "monitoring/job_info.h"
#include "monitoring/related_jobs.h"
#include "store/job_outcome.h"
#include "store/store_outcome.h"

PG_FUNCTION_INFO_V1(jobq_graph);

#define MAX_NODES 200
#define MAX_EDGES 500             /* limits the browser's layout time */
#define MAX_EXPANDED_NEIGHBORS 16 /* collapse any fan-in or fan-out larger than this */

/* When collapsing, show at most this many jobs with each notable outcome, such as dead. */
#define MAX_SAMPLES_PER_OUTCOME 5
#define MIN_SAMPLES 3 /* minimum number of jobs shown when collapsing */

/*
 * Each scan reads at most LONG_SCAN_LIMIT index entries. Once we have read GRAPH_SCAN_BUDGET
 * entries in total, the limit drops to SHORT_SCAN_LIMIT.
 */
#define GRAPH_SCAN_BUDGET 5000
#define LONG_SCAN_LIMIT 1100
#define SHORT_SCAN_LIMIT 20

enum
{
	GRAPH_JOB_ID,
	GRAPH_QUEUE,
	GRAPH_NAME,
	GRAPH_STATE,
	GRAPH_RETAINED,
	GRAPH_DEPENDENCIES,
	GRAPH_MEMBERS,
	GRAPH_MORE_DEPENDENCIES,
	GRAPH_MORE_DEPENDENTS,
	GRAPH_PARTIAL,
	NUM_GRAPH_COLUMNS
};

typedef enum GraphDirection
{
	UPSTREAM,
	DOWNSTREAM,
	NUM_DIRECTIONS
} GraphDirection;

/* A job's neighbors in one direction: either its dependencies or its dependents. */
typedef struct NeighborSet
{
	bool expanded;
	bool complete;
	List *jobs;
} NeighborSet;

typedef struct GraphNode
{
	RelatedJob *job;
	GraphDirection direction; /* direction of the search that found this node */
	NeighborSet neighbors[NUM_DIRECTIONS];
	List *edges; /* this job's dependencies that are in the graph */
} GraphNode;

typedef struct JobGraph
{
	RelatedJobSearch search;
	bool partial; /* some jobs or edges are neither included nor counted */
	int nedges;
	int nnodes;
	GraphNode nodes[MAX_NODES];
} JobGraph;

static GraphNode *
find_node(JobGraph *graph, const RelatedJob *job)
{
	for (int i = 0; i < graph->nnodes; i++)
		if (graph->nodes[i].job == job)
			return &graph->nodes[i];
	return NULL;
}

static void
add_edge(JobGraph *graph, GraphNode *node, GraphDirection dir, GraphNode *neighbor)
{
	GraphNode *dependent = dir == UPSTREAM ? node : neighbor;
	GraphNode *dependency = dir == UPSTREAM ? neighbor : node;

	if (list_member_ptr(dependent->edges, dependency->job))
		return;
	if (graph->nedges == MAX_EDGES)
	{
		graph->partial = true;
		return;
	}
	dependent->edges = lappend(dependent->edges, dependency->job);
	graph->nedges++;
}

/*
 * Return the job's node, adding it as a neighbor of "node" if it isn't in the graph yet. Returns
 * NULL if the graph is full.
 */
static GraphNode *
add_neighbor(JobGraph *graph, GraphNode *node, GraphDirection dir, RelatedJob *job)
{
	GraphNode *neighbor = find_node(graph, job);

	if (neighbor)
		return neighbor;
	if (graph->nnodes == MAX_NODES)
	{
		graph->partial = true;
		return NULL;
	}
	neighbor = &graph->nodes[graph->nnodes++];
	*neighbor = (GraphNode) {.job = job, .direction = dir};
	add_edge(graph, node, dir, neighbor);
	return neighbor;
}

/* Add the paths from the root node to the failed jobs that are blocking it, if they fit. */
static void
add_blockers(JobGraph *graph)
{
	bool complete;
	List *blockers = related_jobs_find_blockers(&graph->search, graph->nodes[0].job,
												MAX_SAMPLES_PER_OUTCOME, &complete);
	ListCell *cell;

	foreach (cell, blockers)
	{
		GraphNode *node = &graph->nodes[0];
		List *path = NIL;

		for (RelatedJob *job = lfirst(cell); job->blocked_job; job = job->blocked_job)
			path = lappend(path, job);
		if (list_length(path) >= MAX_NODES)
			continue;
		for (int i = list_length(path) - 1; i >= 0 && node; i--)
			node = add_neighbor(graph, node, UPSTREAM, list_nth(path, i));
	}
}

static List *
filter_by_outcome(List *jobs, JobOutcome outcome)
{
	List *matches = NIL;
	ListCell *cell;

	foreach (cell, jobs)
		if (((RelatedJob *) lfirst(cell))->outcome == outcome)
			matches = lappend(matches, lfirst(cell));
	return matches;
}

/*
 * Choose which jobs to show from a large fan-in or fan-out. Failed jobs come first. Unfinished jobs
 * are preferred only when few remain, because otherwise the selection would change on every
 * refresh.
 */
static List *
choose_samples(List *jobs)
{
	static const JobOutcome failures[] = {OUTCOME_DEAD, OUTCOME_CANCELLED, OUTCOME_EXPIRED,
										  OUTCOME_DELETED};
	List *unfinished = filter_by_outcome(jobs, OUTCOME_NONE);
	List *chosen = NIL;

	for (int i = 0; i < lengthof(failures); i++)
		chosen = list_concat(
			chosen, list_truncate(filter_by_outcome(jobs, failures[i]), MAX_SAMPLES_PER_OUTCOME));
	if (list_length(unfinished) <= MAX_SAMPLES_PER_OUTCOME)
		chosen = list_concat(chosen, unfinished);
	for (int i = 0; list_length(chosen) < MIN_SAMPLES; i++)
		chosen = list_append_unique_ptr(chosen, list_nth(jobs, i));
	return chosen;
}

/* Find a node's neighbors in one direction, and add them, or a sample of them, to the graph. */
static void
expand_node(JobGraph *graph, GraphNode *node, GraphDirection dir)
{
	RelatedJobSearch *search = &graph->search;
	NeighborSet *neighbors = &node->neighbors[dir];
	int limit = search->nscanned < GRAPH_SCAN_BUDGET ? LONG_SCAN_LIMIT : SHORT_SCAN_LIMIT;
	List *chosen;
	ListCell *cell;

	if (neighbors->expanded)
		return;
	neighbors->expanded = true;
	neighbors->complete = related_jobs_collect(
		search, node->job, dir == UPSTREAM ? RELATED_DEPENDENCIES : RELATED_DEPENDENTS, limit,
		&neighbors->jobs);
	if (!neighbors->complete && dir == UPSTREAM)
	{
		related_jobs_collect(search, node->job, RELATED_FAILED, limit, &neighbors->jobs);
		related_jobs_collect(search, node->job, RELATED_NEWEST_BLOCKING, SHORT_SCAN_LIMIT,
							 &neighbors->jobs);
	}
	/* Don't reveal that the job has many dependents if the user can read none of them. */
	if (dir == DOWNSTREAM && neighbors->jobs == NIL)
		neighbors->complete = true;
	graph->partial |= !neighbors->complete;
	chosen = list_length(neighbors->jobs) > MAX_EXPANDED_NEIGHBORS ? choose_samples(neighbors->jobs)
																   : neighbors->jobs;
	foreach (cell, chosen)
		add_neighbor(graph, node, dir, lfirst(cell));
}

/*
 * Add edges to all of a node's neighbors that made it into the graph, leaving only the omitted jobs
 * in its NeighborSet. We do this last, so that hitting MAX_EDGES can't disconnect the graph.
 */
static void
connect_neighbors(JobGraph *graph, GraphNode *node, GraphDirection dir)
{
	List *omitted = NIL;
	ListCell *cell;

	foreach (cell, node->neighbors[dir].jobs)
	{
		GraphNode *neighbor = find_node(graph, lfirst(cell));

		if (neighbor)
			add_edge(graph, node, dir, neighbor);
		else
			omitted = lappend(omitted, lfirst(cell));
	}
	node->neighbors[dir].jobs = omitted;
}

static void
build_graph(JobGraph *graph, RelatedJob *job)
{
	graph->nodes[graph->nnodes++] = (GraphNode) {.job = job};
	add_blockers(graph);
	graph->search.nscanned = 0;
	expand_node(graph, &graph->nodes[0], UPSTREAM);
	expand_node(graph, &graph->nodes[0], DOWNSTREAM);
	for (int i = 1; i < graph->nnodes; i++)
		expand_node(graph, &graph->nodes[i], graph->nodes[i].direction);
	for (int i = 1; i < graph->nnodes; i++)
		for (GraphDirection dir = 0; dir < NUM_DIRECTIONS; dir++)
			expand_node(graph, &graph->nodes[i], dir);
	for (int i = 0; i < graph->nnodes; i++)
		for (GraphDirection dir = 0; dir < NUM_DIRECTIONS; dir++)
			connect_neighbors(graph, &graph->nodes[i], dir);
}

static const char *
outcome_label(JobOutcome outcome)
{
	if (outcome == OUTCOME_NONE)
		return "unfinished";
	return outcome == OUTCOME_DELETED ? "deleted" : store_outcome_name(outcome);
}

/*
 * Return true if two neighbor sets omit the same jobs. If both are incomplete, we only check that b
 * contains a's first job.
 */
static bool
omitted_jobs_equal(const NeighborSet *a, const NeighborSet *b)
{
	if (a->jobs == NIL || b->jobs == NIL || a->complete != b->complete ||
		!list_member_ptr(b->jobs, linitial(a->jobs)))
		return false;
	return !a->complete || (list_length(a->jobs) == list_length(b->jobs) &&
							list_difference_ptr(a->jobs, b->jobs) == NIL);
}

/*
 * Return an ID for a nonempty set of omitted jobs. A fan-out and the matching fan-in get the same
 * ID, so that the dashboard doesn't draw those jobs twice.
 */
static int
get_omitted_set_id(const JobGraph *graph, const NeighborSet *neighbors)
{
	int n = 0;

	while (!omitted_jobs_equal(neighbors,
							   &graph->nodes[n / NUM_DIRECTIONS].neighbors[n % NUM_DIRECTIONS]))
		n++;
	return n;
}

/* Return a jsonb object that counts the omitted jobs by outcome, or SQL NULL if there are none. */
static Datum
omitted_counts_to_jsonb(const JobGraph *graph, const NeighborSet *neighbors, bool *isnull)
{
	StringInfoData json;

	*isnull = neighbors->jobs == NIL;
	if (*isnull)
		return (Datum) 0;
	initStringInfo(&json);
	appendStringInfo(&json, "{\"set\": %d, \"exact\": %s", get_omitted_set_id(graph, neighbors),
					 neighbors->complete ? "true" : "false");
	for (JobOutcome outcome = OUTCOME_NONE; outcome <= OUTCOME_DELETED; outcome++)
	{
		int n = list_length(filter_by_outcome(neighbors->jobs, outcome));

		if (n > 0)
			appendStringInfo(&json, ", \"%s\": %d", outcome_label(outcome), n);
	}
	appendStringInfoChar(&json, '}');
	return DirectFunctionCall1(jsonb_in, CStringGetDatum(json.data));
}

static Datum
text_or_null(const char *string, bool *isnull)
{
	*isnull = string == NULL;
	return string ? CStringGetTextDatum(string) : (Datum) 0;
}

static void
emit_node_row(ReturnSetInfo *rsinfo, const JobGraph *graph, const GraphNode *node)
{
	const RelatedJob *job = node->job;
	Snapshot snapshot = graph->search.snapshot;
	ArrayBuildState *dependencies = initArrayResult(INT8OID, CurrentMemoryContext, false);
	ArrayBuildState *members = initArrayResult(INT8OID, CurrentMemoryContext, false);
	QueueInfo *queue = queue_by_id(job->queue_id);
	Datum values[NUM_GRAPH_COLUMNS];
	bool nulls[NUM_GRAPH_COLUMNS] = {0};
	ListCell *cell;

	values[GRAPH_JOB_ID] = Int64GetDatum(job->id);
	values[GRAPH_QUEUE] = text_or_null(queue ? queue->name : NULL, &nulls[GRAPH_QUEUE]);
	values[GRAPH_NAME] = text_or_null(job->name, &nulls[GRAPH_NAME]);
	values[GRAPH_STATE] = job->outcome == OUTCOME_NONE
							  ? job_info_live_state(job->id, snapshot)
							  : CStringGetTextDatum(outcome_label(job->outcome));

	/* The state can be missing if the user has just lost the privilege to read the job. */
	nulls[GRAPH_STATE] = values[GRAPH_STATE] == 0;
	values[GRAPH_RETAINED] = BoolGetDatum(job->retained);
	foreach (cell, node->edges)
	{
		int64 id = ((RelatedJob *) lfirst(cell))->id;

		accumArrayResult(store_job_is_batch_member(snapshot, job->id, id) ? members : dependencies,
						 Int64GetDatum(id), false, INT8OID, CurrentMemoryContext);
	}
	values[GRAPH_DEPENDENCIES] = makeArrayResult(dependencies, CurrentMemoryContext);
	values[GRAPH_MEMBERS] = makeArrayResult(members, CurrentMemoryContext);
	values[GRAPH_MORE_DEPENDENCIES] =
		omitted_counts_to_jsonb(graph, &node->neighbors[UPSTREAM], &nulls[GRAPH_MORE_DEPENDENCIES]);
	values[GRAPH_MORE_DEPENDENTS] =
		omitted_counts_to_jsonb(graph, &node->neighbors[DOWNSTREAM], &nulls[GRAPH_MORE_DEPENDENTS]);
	values[GRAPH_PARTIAL] = BoolGetDatum(graph->partial);
	tuplestore_putvalues(rsinfo->setResult, rsinfo->setDesc, values, nulls);
}

/*
 * _graph(job_id): return one row per node of the job's dependency graph. Returns no rows if the job
 * does not exist or the current user cannot read it.
 */
Datum
jobq_graph(PG_FUNCTION_ARGS)
{
	JobGraph *graph = palloc0(sizeof(JobGraph));
	RelatedJob *job;

	(void) check_call_allowed("_graph", CALL_READS);
	result_set_init(fcinfo);
	if (PG_ARGISNULL(0))
		return (Datum) 0;
	related_jobs_begin(&graph->search, GetActiveSnapshot());
	job = related_jobs_lookup(&graph->search, PG_GETARG_INT64(0));
	if (job->readable && job->outcome != OUTCOME_DELETED)
		build_graph(graph, job);
	for (int i = 0; i < graph->nnodes; i++)
		emit_node_row((ReturnSetInfo *) fcinfo->resultinfo, graph, &graph->nodes[i]);
	related_jobs_end(&graph->search);
	return (Datum) 0;
}
