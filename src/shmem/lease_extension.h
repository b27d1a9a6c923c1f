/* lease_extension.h: new expiry times of leases whose rows were locked during extend() */
#ifndef JOBQ_LEASE_EXTENSION_H
#define JOBQ_LEASE_EXTENSION_H

#include "datatype/timestamp.h"

typedef enum LeaseExtensionResult
{
	LEASE_EXTENSION_RECORDED,
	LEASE_EXTENSION_TOO_LATE, /* the lease has expired, so another process may be ending it */
	LEASE_EXTENSION_FULL      /* the queue can have no more notes */
} LeaseExtensionResult;

extern LeaseExtensionResult lease_extension_record(int64 token, int32 queue_id,
												   TimestampTz old_expiry, TimestampTz new_expiry,
												   bool late);
extern bool lease_extension_was_late(int64 token);
extern TimestampTz lease_extension_get_expiry(int64 token, int32 *queue_id);

#endif
