/*-------------------------------------------------------------------------
 *
 * role_type.c
 *		The I/O functions of the type jobq_internal.role (base/role_ref.c).
 *
 * Both the text and the binary format are the role's name. On another server, its OID could belong
 * to a different role.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "libpq/pqformat.h"
#include "utils/acl.h"
#include "utils/builtins.h"

#include "base/role_ref.h"

/* Returns the value for a role name. Raises 42622 if the name is too long. */
static RoleRef *
role_ref_from_name(const char *name)
{
	Oid role;

	if (strlen(name) >= NAMEDATALEN)
		ereport(ERROR, (errcode(ERRCODE_NAME_TOO_LONG), errmsg("role name is too long")));
	role = get_role_oid(name, true);
	return OidIsValid(role) ? role_ref_make(role) : cstring_to_text(name);
}

/* The input function. */
PG_FUNCTION_INFO_V1(jobq_role_in);
Datum
jobq_role_in(PG_FUNCTION_ARGS)
{
	PG_RETURN_POINTER(role_ref_from_name(PG_GETARG_CSTRING(0)));
}

/* The output function. */
PG_FUNCTION_INFO_V1(jobq_role_out);
Datum
jobq_role_out(PG_FUNCTION_ARGS)
{
	PG_RETURN_CSTRING(role_ref_name(PG_GETARG_VARLENA_PP(0)));
}

/* The binary input function. The encoding check rejects zero bytes, and thus a forged OID. */
PG_FUNCTION_INFO_V1(jobq_role_recv);
Datum
jobq_role_recv(PG_FUNCTION_ARGS)
{
	StringInfo message = (StringInfo) PG_GETARG_POINTER(0);
	int length;

	PG_RETURN_POINTER(
		role_ref_from_name(pq_getmsgtext(message, message->len - message->cursor, &length)));
}

/* The binary output function. */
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
