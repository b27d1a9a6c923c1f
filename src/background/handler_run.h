/* handler_run.h: runs an in-database handler once, enforcing its privileges and timeout */
#ifndef JOBQ_HANDLER_RUN_H
#define JOBQ_HANDLER_RUN_H

#include "datatype/timestamp.h"
#include "utils/jsonb.h"

#include "cache/handler_cache.h"
#include "shmem/shmem.h"

/* Reasons for interrupting a handler. */
typedef enum HandlerInterrupt
{
	HANDLER_NOT_INTERRUPTED,
	HANDLER_TIMED_OUT,
	HANDLER_CANCELLED, /* cancel() was called on the job */
	HANDLER_STOPPED,   /* the executor is shutting down */
	HANDLER_TERMINATED /* a handler terminated its own process, or anyone did a command's */
} HandlerInterrupt;

extern void handler_run_init(ExecutorSlot *slot);
extern void handler_run_set_watchdog(bool on);
extern void handler_run_set_committing(bool on);
extern bool handler_run_should_exit(void);
extern bool handler_run_role_matches(const HandlerInfo *handler);
extern bool handler_run_start_session(const HandlerInfo *handler);
extern Jsonb *handler_run(const HandlerInfo *handler, Datum payload, HeapTuple delivery,
						  TupleDesc desc, int64 timeout, bool *reported_failure);
extern void handler_run_begin(int64 timeout);
extern void handler_run_check_interrupt(void);
extern HandlerInterrupt handler_run_end(void);
extern bool handler_run_is_shutdown_error(const ErrorData *error);
extern text *handler_run_format_error(const ErrorData *error, HandlerInterrupt reason,
									  HandlerTimeLimit limit);
extern void handler_run_reset_session(void);

#endif
