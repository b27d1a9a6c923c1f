/*-------------------------------------------------------------------------
 *
 * role_type.c
 *		I/O functions for the jobq_internal.role type (see base/role_ref.c).
 *
 * Both the text and binary formats use the role's name, because the same OID could identify a
 * different role on another server.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "libpq/pqformat.h"
#include "utils/acl.h"
#include "utils/builtins.h"

#include "base/role_ref.h"

/* Convert a role name to a RoleRef. Raises 42622 if the name is too long. */
static RoleRef *
role_ref_from_name(const char *name)
{
	Oid role;

	if (strlen(name) >= NAMEDATALEN)
		ereport(ERROR, (errcode(ERRCODE_NAME_TOO_LONG), errmsg("role name is too long")));
	role = get_role_oid(name, true);
	return OidIsValid(role) ? role_ref_make(role) : cstring_to_text(name);
}

/* Text input function for jobq_internal.role. */
PG_FUNCTION_INFO_V1(jobq_role_in);
Datum
jobq_role_in(PG_FUNCTION_ARGS)
{
	PG_RETURN_POINTER(role_ref_from_name(PG_GETARG_CSTRING(0)));
}

/* Text output function for jobq_internal.role. */
PG_FUNCTION_INFO_V1(jobq_role_out);
Datum
jobq_role_out(PG_FUNCTION_ARGS)
{
	PG_RETURN_CSTRING(role_ref_name(PG_GETARG_VARLENA_PP(0)));
}

/* Binary input function. The encoding check rejects zero bytes, so a client can't forge an OID. */
PG_FUNCTION_INFO_V1(jobq_role_recv);
Datum
jobq_role_recv(PG_FUNCTION_ARGS)
{
	StringInfo message = (StringInfo) PG_GETARG_POINTER(0);
	int length;

	PG_RETURN_POINTER(
		role_ref_from_name(pq_getmsgtext(message, message->len - message->cursor, &length)));
}

/* Binary output function for jobq_internal.role. */
PG_FUNCTION_INFO_V1(jobq_role_send);
Datum
jobq_role_send(PG_FUNCTION_ARGS)
{
	const char *name = role_ref_name(PG_GETARG_VARLENA_PP(0));
	StringInfoData message;

	pq_begintypsend(&message);
	pq_sendtext(&message, name, (int) strlen(name));
	PG_RETURN_BYTEA_P(pq_endtypsend(&message));
}
