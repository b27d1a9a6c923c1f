/* function_renames.h: updates registered handlers when their function is renamed */
#ifndef JOBQ_FUNCTION_RENAMES_H
#define JOBQ_FUNCTION_RENAMES_H

#include "nodes/pg_list.h"

/* The functions renamed by one utility statement. */
typedef struct FunctionRenameState
{
	struct FunctionRenameState *outer;
	MemoryContext context; /* holds the entries list */
	List *entries;
} FunctionRenameState;

extern void function_renames_begin(FunctionRenameState *renames, Node *statement);
extern void function_renames_record(Oid catalog, Oid object);
extern void function_renames_end(const FunctionRenameState *renames);
extern void function_renames_apply(const FunctionRenameState *renames);

#endif
