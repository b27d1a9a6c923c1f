/* jsonb_push.h: helpers for building jsonb values */
#ifndef JOBQ_JSONB_PUSH_H
#define JOBQ_JSONB_PUSH_H

#include "datatype/timestamp.h"

#include "base/compat.h"

extern void jsonb_push(JsonbInState *state, JsonbIteratorToken token);
extern Jsonb *jsonb_push_finish(JsonbInState *state, JsonbIteratorToken token);
extern void jsonb_push_key(JsonbInState *state, const char *key);
extern void jsonb_push_string(JsonbInState *state, const char *key, const char *value);
extern char *json_format_time(TimestampTz time);
extern void jsonb_push_json(JsonbInState *state, const char *key, Jsonb *value);
extern void jsonb_push_number(JsonbInState *state, const char *key, int64 value);
extern void jsonb_push_number_element(JsonbInState *state, int64 value);
extern void jsonb_push_json_element(JsonbInState *state, Jsonb *value);

#endif
