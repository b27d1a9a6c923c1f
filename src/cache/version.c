/*-------------------------------------------------------------------------
 *
 * version.c
 *		Decides which versions of the SQL objects this library works with.
 *
 * Package managers and image tags skip releases, and a database is updated only after the server
 * has restarted with the new library. So a library serves the earlier versions of its own minor
 * release, and all versions of the previous one. The exception is a release candidate's objects,
 * whose layout can still change: only the same candidate's library serves them.
 *
 * The Makefile defines JOBQ_VERSION for this file only.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "cache/version.h"

typedef struct Version
{
	int major;
	int minor;
	int patch;
	int candidate; /* PG_INT32_MAX for a final release, which follows its candidates */
} Version;

const char *const library_version = JOBQ_VERSION;

/* Parse "1.2.3" or "1.2.3-rc4". Missing parts of any other string are zero. */
static Version
parse_version(const char *string)
{
	Version version = {.candidate = PG_INT32_MAX};

	(void) sscanf(string, "%9d.%9d.%9d-rc%9d", &version.major, &version.minor, &version.patch,
				  &version.candidate);
	return version;
}

/* Return true if version a was released before version b. */
bool
version_precedes(const char *a, const char *b)
{
	Version x = parse_version(a);
	Version y = parse_version(b);

	if (x.major != y.major)
		return x.major < y.major;
	if (x.minor != y.minor)
		return x.minor < y.minor;
	return x.patch != y.patch ? x.patch < y.patch : x.candidate < y.candidate;
}

/*
 * Raise 55000 unless the library works with this version of the SQL objects. If updating is true,
 * this session is running the update script that leads to that version, which may be of any age.
 */
void
version_check(const char *sql_version, bool updating)
{
	Version sql = parse_version(sql_version);
	Version library = parse_version(library_version);
	bool is_newer = version_precedes(library_version, sql_version);
	bool is_too_old = sql.candidate != PG_INT32_MAX
						  ? version_precedes(sql_version, library_version)
						  : sql.major != library.major || sql.minor < library.minor - 1;

	if (is_newer && updating)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("cannot update extension \"jobq\" while the old library is still loaded"),
				 errdetail("The update script is for version %s, but the loaded library is version "
						   "%s.",
						   sql_version, library_version),
				 errhint("Restart the server, then update the extension.")));
	if (is_newer)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("extension \"jobq\" has version %s, which is newer than the loaded library "
						"(%s)",
						sql_version, library_version),
				 errhint("Install jobq %s or later, and restart the server.", sql_version)));
	/* The command is in the primary message, because drivers and logs often omit hints. */
	if (is_too_old && !updating)
		ereport(
			ERROR,
			(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
			 errmsg("extension \"jobq\" has version %s, which is too old for the loaded library "
					"(%s): run ALTER EXTENSION jobq UPDATE",
					sql_version, library_version),
			 errhint("Run that command in this database. It preserves all jobs.")));
}
