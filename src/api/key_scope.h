/* key_scope.h: which roles share a once() key or a fence() resource */
#ifndef JOBQ_KEY_SCOPE_H
#define JOBQ_KEY_SCOPE_H

#include "base/role_ref.h"

extern Datum key_scope_role(void);
extern Datum key_scope_queues(void);
extern void key_scope_check(const char *kind, const text *key, const RoleRef *role, Datum queues);

#endif
