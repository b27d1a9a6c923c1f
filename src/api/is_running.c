/*-------------------------------------------------------------------------
 *
 * is_running.c
 *		Lets a worker ask whether the server is still working on its statement.
 *
 * A worker can't use pg_stat_activity for this. Administrators revoke that view, and it hides the
 * statements of other roles, including the worker's own previous login.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "fmgr.h"
#include "storage/procarray.h"
#include "utils/builtins.h"

#include "base/compat.h"
#include "cache/installation.h"

PG_FUNCTION_INFO_V1(jobq_is_running);

#define TAG_DIGITS 12
#define WAIT_CLASS_MASK 0xFF000000U

/* A backend that waits for its client may be stuck on a dead connection, so it isn't working. */
static bool
is_working(const PgBackendStatus *process)
{
	PGPROC *proc = BackendPidGetProc(process->st_procpid);

	return process->st_state == STATE_RUNNING && proc != NULL &&
		   (proc->wait_event_info & WAIT_CLASS_MASK) != PG_WAIT_CLIENT;
}

/*
 * _is_running(tag): return true if a running statement starts with the tag, which is a comment with
 * 12 hexadecimal digits. Nothing else matches, so nobody can probe the text of other statements.
 */
Datum
jobq_is_running(PG_FUNCTION_ARGS)
{
	char *tag = PG_ARGISNULL(0) ? "" : text_to_cstring(PG_GETARG_TEXT_PP(0));

	(void) check_call_allowed("_is_running", CALL_READS);
	if (strncmp(tag, "/* ", 3) != 0 || strspn(tag + 3, "0123456789abcdef") != TAG_DIGITS ||
		strcmp(tag + 3 + TAG_DIGITS, " */ ") != 0)
		PG_RETURN_BOOL(false);
	pgstat_clear_backend_activity_snapshot();
	for (int i = 1; i <= pgstat_fetch_stat_numbackends(); i++)
	{
		const PgBackendStatus *process = backend_status_compat(i);

		if (strncmp(process->st_activity_raw, tag, strlen(tag)) == 0 && is_working(process))
			PG_RETURN_BOOL(true);
	}
	PG_RETURN_BOOL(false);
}
