/* json_size.h: limits on JSON values, in both their jsonb and text forms */
#ifndef JOBQ_JSON_SIZE_H
#define JOBQ_JSON_SIZE_H

#include "utils/jsonb.h"

/* Maximum nesting depth. Many JSON parsers reject anything deeper. */
#define JOBQ_MAX_JSON_DEPTH 1000

/* From this stored size, a value may be compressed, and its upper bound is its exact size. */
#define JSON_LARGE_BYTES 2000

typedef enum JsonCheckResult
{
	JSON_WITHIN_LIMITS,
	JSON_TOO_LARGE,
	JSON_TOO_DEEP,
	JSON_NOT_UTF8
} JsonCheckResult;

extern int64 json_size(const Jsonb *json);
extern int64 json_datum_size(Datum json);
extern int64 json_size_upper_bound(const Jsonb *json);
extern JsonCheckResult json_check_limits(const Jsonb *json, int32 max_bytes);
extern void json_enforce_limits(const Jsonb *json, int32 max_bytes, const char *argname,
								const char *queue);

#endif
