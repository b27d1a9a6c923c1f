/* background_worker.h: what the background workers of jobq have in common */
#ifndef JOBQ_BACKGROUND_WORKER_H
#define JOBQ_BACKGROUND_WORKER_H

#include "postmaster/bgworker.h"

/*
 * How long a process waits for a lock while it starts. It has a worker slot by then, but cannot yet
 * be asked to give it up for another database.
 */
#define START_LOCK_TIMEOUT "2s"

typedef struct BackgroundWorkerSetting
{
	const char *name;
	const char *value;
} BackgroundWorkerSetting;

extern void background_worker_describe(BackgroundWorker *worker, const char *kind);

extern bool background_worker_start(const char *kind, Oid db_oid, int number,
									BackgroundWorkerHandle **handle);
extern void background_worker_connect(const BackgroundWorkerSetting *settings, int n);
extern void background_worker_reload(void);
extern void background_worker_begin(void);
extern void background_worker_become(Oid role);
extern void background_worker_become_self(void);

/* The main functions, in launcher.c, scheduler.c and executor.c. */
extern PGDLLEXPORT void jobq_launcher_main(Datum arg);
extern PGDLLEXPORT void jobq_scheduler_main(Datum arg);
extern PGDLLEXPORT void jobq_executor_main(Datum arg);

#endif
