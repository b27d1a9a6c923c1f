/* handler_run.h: runs an in-database handler once, enforcing its privileges and timeout */
#ifndef JOBQ_HANDLER_RUN_H
#define JOBQ_HANDLER_RUN_H

#include "datatype/timestamp.h"
#include "utils/jsonb.h"

#include "cache/handler_cache.h"
#include "shmem/shmem.h"

/* Why a run was interrupted. */
typedef enum HandlerInterrupt
{
	HANDLER_RAN, /* it was not interrupted */
	HANDLER_TIMED_OUT,
	HANDLER_CANCELLED, /* cancel() was called for its job */
	HANDLER_STOPPED,   /* the process must exit */
	HANDLER_KILLED_US  /* the same, because the handler itself has terminated the process */
} HandlerInterrupt;

extern void handler_run_init(ExecutorSlot *slot);
extern void handler_run_watch(bool on);
extern void handler_run_set_committing(bool on);
extern bool handler_run_stopping(void);
extern bool handler_run_fits(const Handler *handler);
extern bool handler_run_start_session(const Handler *handler);
extern Jsonb *handler_run(const Handler *handler, Datum payload, HeapTuple delivery, TupleDesc desc,
						  int64 timeout, bool *refused);
extern HandlerInterrupt handler_run_end(void);
extern bool handler_run_hit_shutdown(const ErrorData *error);
extern text *handler_run_error(const ErrorData *error, HandlerInterrupt why, TimeLimit limit);
extern void handler_run_reset(void);

#endif
