/* schema_usage.h: schema USAGE for roles that have queue privileges */
#ifndef JOBQ_SCHEMA_USAGE_H
#define JOBQ_SCHEMA_USAGE_H

extern void grants_lock(void);
extern void grants_unlock(void);
extern void schema_usage_grant(const char *name);
extern void schema_usage_revoke(const char *name, int32 dropped_queue_id);

#endif
