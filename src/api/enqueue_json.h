/* enqueue_json.h: a JSON object as the arguments of enqueue() */
#ifndef JOBQ_ENQUEUE_JSON_H
#define JOBQ_ENQUEUE_JSON_H

#include "fmgr.h"

#include "api/enqueue_template.h"

/* An argument of enqueue() as a member of a set. */
#define ARG_BIT(argno) (UINT64CONST(1) << (argno))

extern void enqueue_json_read(FunctionCallInfo call, JsonbContainer *object, const char *what,
							  uint64 refused);
extern Datum enqueue_with_options(FunctionCallInfo call, Jsonb *options, uint64 refused);

#endif
