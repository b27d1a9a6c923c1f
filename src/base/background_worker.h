/* background_worker.h: startup and connection code shared by jobq's background workers */
#ifndef JOBQ_BACKGROUND_WORKER_H
#define JOBQ_BACKGROUND_WORKER_H

#include "postmaster/bgworker.h"

/*
 * Lock timeout during worker startup. We keep it short because a process that is still starting up
 * occupies a worker slot, but cannot yet be asked to yield it to another database.
 */
#define STARTUP_LOCK_TIMEOUT "2s"

typedef struct BackgroundWorkerSetting
{
	const char *name;
	const char *value;
} BackgroundWorkerSetting;

extern void background_worker_init(BackgroundWorker *worker, const char *kind);

extern bool background_worker_start(const char *kind, Oid db_oid, int main_arg,
									BackgroundWorkerHandle **handle);
extern void background_worker_connect(Oid role, const BackgroundWorkerSetting *settings, int n);
extern void background_worker_reload_config(void);
extern void background_worker_begin_xact(void);
extern void background_worker_set_role(Oid role);
extern void background_worker_reset_role(void);

/* Entry points, defined in launcher.c, scheduler.c and executor.c. */
extern PGDLLEXPORT void jobq_launcher_main(Datum arg);
extern PGDLLEXPORT void jobq_scheduler_main(Datum arg);
extern PGDLLEXPORT void jobq_executor_main(Datum arg);
extern PGDLLEXPORT void jobq_command_main(Datum arg);

#endif
