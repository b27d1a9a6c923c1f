/*-------------------------------------------------------------------------
 *
 * actor.c
 *		Name the person or role that paused, resumed or ran something.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "common/string.h"
#include "mb/pg_wchar.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/guc.h"
#include "utils/json.h"

#include "admin/actor.h"

#define MAX_USER_NAME_BYTES 254 /* the longest email address */

/*
 * Return the name to record for a change made with the given role's privileges.
 *
 * The users of a mounted dashboard share the application's role, so the mount passes the user's
 * name in jobq_web.user. Any role can set that, so we quote the name and always add the role that
 * vouched for it. The setting is UTF-8 in hex, because sending a name that the database's encoding
 * cannot represent would make the change fail.
 */
const char *
describe_actor(Oid role)
{
	const char *role_name = GetUserNameFromId(role, false);
	const char *hex = GetConfigOption("jobq_web.user", true, false);
	char user[MAX_USER_NAME_BYTES + 1] = {0};
	StringInfoData quoted;
	int length;

	if (hex == NULL || hex[0] == '\0')
		return role_name;
	length = (int) hex_decode(hex, Min(strlen(hex), 2 * MAX_USER_NAME_BYTES), user);
	if (!pg_verify_mbstr(PG_UTF8, user, length, true) ||
		(GetDatabaseEncoding() != PG_UTF8 && !pg_is_ascii(user)))
		return psprintf("a dashboard user via role %s", role_name);
	initStringInfo(&quoted);
	escape_json(&quoted, user);
	return psprintf("%s via role %s", quoted.data, role_name);
}
