/* function_privileges.h: privileges on the functions and views that a right on a queue needs */
#ifndef JOBQ_FUNCTION_RIGHTS_H
#define JOBQ_FUNCTION_RIGHTS_H

#include "jobq.h"

extern void function_rights_lock(void);

/*
 * Both are called between spi_begin() and spi_end(). PUBLIC is InvalidOid for the first one, and
 * "public" for the second one.
 */
extern void function_rights_grant(Oid role, uint32 rights);
extern void function_rights_revoke(const char *name, int32 dropped);

#endif
