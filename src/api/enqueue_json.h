/* enqueue_json.h: converting a JSON object to enqueue() arguments */
#ifndef JOBQ_ENQUEUE_JSON_H
#define JOBQ_ENQUEUE_JSON_H

#include "fmgr.h"

#include "api/enqueue_template.h"

/* Bit for an enqueue() argument in a disallowed_args mask. */
#define ARG_BIT(argno) (UINT64CONST(1) << (argno))

extern void enqueue_json_set_args(FunctionCallInfo call, JsonbContainer *object,
								  const char *object_name, uint64 disallowed_args);

#endif
