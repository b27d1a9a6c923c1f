/* store_once.h: looks up once() records */
#ifndef JOBQ_STORE_ONCE_H
#define JOBQ_STORE_ONCE_H

#include "datatype/timestamp.h"
#include "utils/jsonb.h"

/* Result of looking up a once() key. */
typedef enum OnceRecordState
{
	ONCE_NONE,
	ONCE_LIVE,
	ONCE_EXPIRED
} OnceRecordState;

/* The columns of a live once() record. Each is NULL or 0 if the column is null. */
typedef struct OnceRecord
{
	Jsonb *result;
	struct varlena *role; /* a RoleRef */
	Datum queues;
} OnceRecord;

extern OnceRecordState store_once_find(const text *key, TimestampTz now, OnceRecord *record);

#endif
