/* store_command.h: the SQL command of each job that has one */
#ifndef JOBQ_STORE_COMMAND_H
#define JOBQ_STORE_COMMAND_H

#include "base/role_ref.h"
#include "store/store.h"

/* A row of jobq_internal.job_command. */
typedef struct JobCommand
{
	const char *sql;
	const RoleRef *role;
	const char *defined_by; /* the session user that supplied it */
	const char *search_path;
	int32 nwarnings;     /* WARNINGs raised by the latest attempt */
	const char *warning; /* the first of them, or NULL */
} JobCommand;

extern bool store_command_find(int64 job_id, JobCommand *command);
extern void store_command_delete(StoreTable *table, Snapshot snapshot, int64 job_id, bool wait);
extern void store_command_save(int64 job_id, int32 queue_id, const JobCommand *command,
							   TimestampTz check_at);

#endif
