/* command_run.h: runs a SQL command at top level, as if a client had sent it */
#ifndef JOBQ_COMMAND_RUN_H
#define JOBQ_COMMAND_RUN_H

#include "utils/jsonb.h"

extern Jsonb *command_run(const char *sql, Datum payload);
extern void command_run_commit(void);
extern bool command_run_end(void);

#endif
