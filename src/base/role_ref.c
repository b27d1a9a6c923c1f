/*-------------------------------------------------------------------------
 *
 * role_ref.c
 *		The jobq_internal.role type, which our tables use to reference roles.
 *
 * A value stores the role's OID, so it survives a rename and never refers to another role that
 * reuses the name. Its text form is the name, so a dump can be restored on any server. regrole
 * works the same way but rejects unknown role names, which would make a restore lose whole tables.
 * This type instead stores an unknown name as is, and looks it up on each use.
 *
 * A leading zero byte, which cannot occur in a name, marks a value that holds an OID.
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

/* Build a reference to the given role. */
RoleRef *
role_ref_make(Oid role)
{
	char bytes[OID_REF_SIZE] = {0};

	memcpy(bytes + 1, &role, sizeof(Oid));
	return cstring_to_text_with_len(bytes, OID_REF_SIZE);
}

/* Return the OID stored in a reference, or InvalidOid if it holds a name instead. */
static Oid
stored_oid(const RoleRef *ref)
{
	Oid role = InvalidOid;

	if (VARSIZE_ANY_EXHDR(ref) == OID_REF_SIZE && VARDATA_ANY(ref)[0] == '\0')
		memcpy(&role, VARDATA_ANY(ref) + 1, sizeof(Oid));
	return role;
}

/* Resolve a reference to a role OID. Returns InvalidOid if the role does not exist. */
Oid
role_ref_oid(const RoleRef *ref)
{
	Oid role = stored_oid(ref);

	if (!OidIsValid(role))
		return get_role_oid(text_to_cstring(ref), true);
	return SearchSysCacheExists1(AUTHOID, ObjectIdGetDatum(role)) ? role : InvalidOid;
}

/*
 * Return the role's current name. If the role has been dropped, return a placeholder, which uses
 * the reserved pg_ prefix so that it can't match a real role.
 */
char *
role_ref_name(const RoleRef *ref)
{
	Oid role = stored_oid(ref);
	char *name = OidIsValid(role) ? GetUserNameFromId(role, true) : text_to_cstring(ref);

	return name ? name : psprintf("pg_dropped_%u", role);
}
