/* store_step.h: the rows of jobq_internal.step */
#ifndef JOBQ_STORE_STEP_H
#define JOBQ_STORE_STEP_H

#include "utils/jsonb.h"
#include "utils/snapshot.h"

#include "store/store.h"
#include "store/store_lease.h"

#define STEP_KIND_STEP 's'
#define STEP_KIND_STARTS 'a'

/* The kinds of rows that jobs/workflows/signal.c writes. */
#define STEP_KIND_INBOX 'i'
#define STEP_KIND_SIGNAL 'm'
#define STEP_KIND_SIGNAL_KEY 'k'
#define STEP_KIND_WAIT 'w'

/* Result of trying to save a step. */
typedef enum StepWriteResult
{
	STEP_ADDED,
	STEP_CHANGED,   /* the existing step's result was replaced */
	STEP_UNCHANGED, /* the existing step already had this result */
	STEP_EXISTS,    /* the step exists, and replace was false */
	STEP_TOO_MANY,
	STEP_TOO_LARGE,
	STEP_NO_JOB /* the job has already finished */
} StepWriteResult;

/* How much step data to retain when a job finishes. */
typedef enum StepRetention
{
	STEPS_DISCARD,
	STEPS_KEEP_TIMES, /* [{kind, name, started, at, until, outcome}], for the history */
	STEPS_KEEP_ALL    /* {name: {started, at, token, result}}, for a dead letter */
} StepRetention;

typedef struct UnreadSignal
{
	char *name;
	Datum payload; /* possibly toasted jsonb, or 0 if there is none */
} UnreadSignal;

/* Data from jobq_internal.step that is retained after a job finishes. */
typedef struct RetainedStepData
{
	bool progress_isnull;
	bool steps_isnull;
	bool has_cost;
	int32 cost;           /* the last attempt's set_cost() value */
	Jsonb *log;           /* NULL if empty; see store_log.c */
	Datum progress;       /* jsonb */
	Datum steps;          /* jsonb */
	List *unread_signals; /* oldest first */
} RetainedStepData;

extern bool store_steps_may_exist(int32 queue_id, int64 finished_job_id);
extern void store_progress_wait_for_writer(int64 job_id);
extern bool store_progress_write(const Lease *lease, int position, const Jsonb *value, bool wait);
extern Datum store_progress_read(Snapshot snapshot, int64 job_id, int32 attempt, bool *isnull);
extern void store_progress_delete(int64 job_id);
extern int32 store_cost_replace(int64 job_id, int64 token, int32 cost, int32 default_cost);
extern StepWriteResult store_step_write(const Lease *lease, int64 job_id, text *name,
										const Jsonb *value, bool replace, int64 max_bytes);
extern bool store_step_find(int64 job_id, text *name, Jsonb **value);
extern Datum store_steps_read(int64 job_id, bool *isnull);
extern void store_steps_extract(int64 job_id, int64 token, int32 attempt, StepRetention retention,
								RetainedStepData *retained);
extern void store_steps_restore(int32 queue_id, int64 job_id, Jsonb *steps);
extern bool store_step_fetch(StoreTable *step, Snapshot snapshot, int64 job_id, char kind,
							 Datum name);
extern TupleTableSlot *store_step_fill(StoreTable *step, int64 job_id, char kind, Datum name,
									   int64 token, const Jsonb *value);
extern void store_step_scan(StoreScan *scan, StoreTable *step, Snapshot snapshot, int64 job_id,
							char kind);
extern int store_step_count(int64 job_id, char kind);
extern void store_step_delete(int64 job_id, char kind);
extern bool store_waits_any_finished(int64 job_id);

#endif
