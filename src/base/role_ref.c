/*-------------------------------------------------------------------------
 *
 * role_ref.c
 *		The type jobq_internal.role, by which the tables refer to roles.
 *
 * A value stores the role's OID, so it survives a rename and never refers to another role that
 * reuses the name. Its text form is the name, so a dump can be restored on any server. regrole does
 * the same, but rejects unknown role names, which would make a restore lose whole tables. This type
 * keeps an unknown name, and looks it up on each use.
 *
 * A value with an oid begins with a zero byte, which no name can have.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "miscadmin.h"
#include "utils/acl.h"
#include "utils/builtins.h"
#include "utils/syscache.h"

#include "base/compat.h"
#include "base/role_ref.h"

#define OID_REF_SIZE (1 + sizeof(Oid))

/* Returns a new value for a role. */
RoleRef *
role_ref_make(Oid role)
{
	char bytes[OID_REF_SIZE] = {0};

	memcpy(bytes + 1, &role, sizeof(Oid));
	return cstring_to_text_with_len(bytes, OID_REF_SIZE);
}

/* Returns the oid in a value, or InvalidOid if it contains a name. */
static Oid
stored_oid(const RoleRef *ref)
{
	Oid role = InvalidOid;

	if (VARSIZE_ANY_EXHDR(ref) == OID_REF_SIZE && VARDATA_ANY(ref)[0] == '\0')
		memcpy(&role, VARDATA_ANY(ref) + 1, sizeof(Oid));
	return role;
}

/* Returns the role that a value means now, or InvalidOid if there is no such role. */
Oid
role_ref_oid(const RoleRef *ref)
{
	Oid role = stored_oid(ref);

	if (!OidIsValid(role))
		return get_role_oid(text_to_cstring(ref), true);
	return SearchSysCacheExists1(AUTHOID, ObjectIdGetDatum(role)) ? role : InvalidOid;
}

/* Returns the present name of the role. A role that was dropped gets a name that none can have. */
char *
role_ref_name(const RoleRef *ref)
{
	Oid role = stored_oid(ref);
	char *name = OidIsValid(role) ? GetUserNameFromId(role, true) : text_to_cstring(ref);

	return name ? name : psprintf("pg_dropped_%u", role);
}
