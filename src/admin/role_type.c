/*-------------------------------------------------------------------------
 *
 * role_type.c
 *		The input and output functions of the type jobq_internal.role (base/role_ref.c).
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "utils/acl.h"
#include "utils/builtins.h"

#include "base/role_ref.h"

/* The input function. Raises 42622 for a text that is too long for the name of a role. */
PG_FUNCTION_INFO_V1(jobq_role_in);
Datum
jobq_role_in(PG_FUNCTION_ARGS)
{
	const char *name = PG_GETARG_CSTRING(0);
	Oid role;

	if (strlen(name) >= NAMEDATALEN)
		ereport(ERROR, (errcode(ERRCODE_NAME_TOO_LONG), errmsg("the name of a role is too long")));
	role = get_role_oid(name, true);
	PG_RETURN_POINTER(OidIsValid(role) ? role_ref_make(role) : cstring_to_text(name));
}

/* The output function. */
PG_FUNCTION_INFO_V1(jobq_role_out);
Datum
jobq_role_out(PG_FUNCTION_ARGS)
{
	PG_RETURN_CSTRING(role_ref_name(PG_GETARG_VARLENA_PP(0)));
}
