/* function_renames.h: updates registered handlers when their function is renamed */
#ifndef JOBQ_FUNCTION_RENAMES_H
#define JOBQ_FUNCTION_RENAMES_H

#include "nodes/pg_list.h"

/* The functions that one statement has renamed. */
typedef struct Renames
{
	struct Renames *outer;
	MemoryContext context; /* of the list */
	List *list;
} Renames;

extern void function_renames_begin(Renames *renames, Node *statement);
extern void function_renames_note(Oid catalog, Oid object);
extern void function_renames_end(const Renames *renames);
extern void function_renames_follow(const Renames *renames);

#endif
