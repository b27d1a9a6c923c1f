/* error_kind.h: reduces similar errors to a common form */
#ifndef JOBQ_ERROR_KIND_H
#define JOBQ_ERROR_KIND_H

#include "executor/tuptable.h"

/* How a SQL command's error begins. The server's message follows on the second line. */
#define COMMAND_FAILED "SQL command failed"

extern char *store_error_first_line(const text *error);
extern text *store_dead_letter_error(TupleTableSlot *row);
extern text *store_error_kind(const text *error);

#endif
