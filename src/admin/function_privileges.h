/* function_privileges.h: the SQL privileges that each queue privilege needs */
#ifndef JOBQ_FUNCTION_PRIVILEGES_H
#define JOBQ_FUNCTION_PRIVILEGES_H

#include "jobq.h"

extern void function_privileges_lock(void);
extern void function_privileges_grant_all(void);

/*
 * Both are called between spi_begin() and spi_end(). PUBLIC is InvalidOid for the first one, and
 * "public" for the second one.
 */
extern void function_privileges_grant(Oid role, uint32 privileges);
extern void function_privileges_revoke(const char *name, int32 dropped);

#endif
