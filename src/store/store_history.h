/* store_history.h: decides which history table a finished job goes to */
#ifndef JOBQ_STORE_HISTORY_H
#define JOBQ_STORE_HISTORY_H

#include "store/store.h"

extern StoreTable *store_history_open(StoreTable **tables, TimestampTz expiry, TimestampTz now,
									  TimestampTz *trim_at);

#endif
