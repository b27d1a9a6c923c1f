/*-------------------------------------------------------------------------
 *
 * next.c
 *		The new C function of a made-up next version, for test/t/071_extension_update.pl.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "fmgr.h"

#include "cache/installation.h"

/* is_old(): returns true if the SQL objects are those of the version before the library's. */
PG_FUNCTION_INFO_V1(jobq_is_old);
Datum
jobq_is_old(PG_FUNCTION_ARGS)
{
	(void) call_check("is_old", CALL_READS);
	PG_RETURN_BOOL(installation_is_old());
}
