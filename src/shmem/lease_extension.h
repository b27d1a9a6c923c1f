/* lease_extension.h: new expiry times of leases whose rows were locked during extend() */
#ifndef JOBQ_LEASE_EXTENSION_H
#define JOBQ_LEASE_EXTENSION_H

#include "datatype/timestamp.h"

typedef enum LeaseExtensionResult
{
	LEASE_EXTENSION_RECORDED,
	LEASE_EXTENSION_TOO_LATE, /* already expired; another process may be reclaiming it */
	LEASE_EXTENSION_FULL      /* the queue has used up its share of slots */
} LeaseExtensionResult;

extern LeaseExtensionResult lease_extension_record(int64 token, int32 queue_id,
												   TimestampTz old_expiry, TimestampTz new_expiry,
												   bool late);
extern bool lease_extension_was_late(int64 token);
extern TimestampTz lease_extension_get_expiry(int64 token, int32 *queue_id);

#endif
