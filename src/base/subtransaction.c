/*-------------------------------------------------------------------------
 *
 * subtransaction.c
 *		Runs a callback in a subtransaction, so that an error rolls back only its changes.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "utils/memutils.h"
#include "utils/resowner.h"

#include "base/subtransaction.h"

/*
 * Run a callback in a subtransaction. If it returns true, commit and return true. If it returns
 * false or throws an error, roll back and return false.
 *
 * *error is set to a copy of the error in the caller's memory context, suitable for ReThrowError(),
 * or to NULL if there was none.
 */
bool
subtransaction_run(bool (*function)(void *arg), void *arg, ErrorData **error)
{
	MemoryContext context = CurrentMemoryContext;
	ResourceOwner owner = CurrentResourceOwner;
	volatile bool succeeded = false;

	*error = NULL;
	BeginInternalSubTransaction(NULL);
	MemoryContextSwitchTo(context);
	PG_TRY();
	{
		succeeded = function(arg);
		if (succeeded)
			ReleaseCurrentSubTransaction();
		else
			RollbackAndReleaseCurrentSubTransaction();
	}
	PG_CATCH();
	{
		MemoryContextSwitchTo(context);
		*error = CopyErrorData();
		FlushErrorState();
		RollbackAndReleaseCurrentSubTransaction();
		succeeded = false;
	}
	PG_END_TRY();
	MemoryContextSwitchTo(context);
	CurrentResourceOwner = owner;
	return succeeded;
}

/* Is this error caused by conditions on the server, rather than by the callback itself? */
static bool
is_server_state_error(int sqlstate)
{
	int class = ERRCODE_TO_CATEGORY(sqlstate);

	return class == ERRCODE_TO_CATEGORY(ERRCODE_INSUFFICIENT_RESOURCES) ||
		   class == ERRCODE_TO_CATEGORY(ERRCODE_OPERATOR_INTERVENTION) ||
		   class == ERRCODE_TO_CATEGORY(ERRCODE_TRANSACTION_ROLLBACK) ||
		   class == ERRCODE_TO_CATEGORY(ERRCODE_SYSTEM_ERROR) ||
		   sqlstate == ERRCODE_LOCK_NOT_AVAILABLE;
}

/*
 * Like subtransaction_run(), but return the error, or NULL if there was none. Errors that are not
 * the callback's fault, such as a query cancel, are rethrown.
 */
ErrorData *
subtransaction_try(bool (*function)(void *arg), void *arg)
{
	ErrorData *error;

	(void) subtransaction_run(function, arg, &error);
	if (error && is_server_state_error(error->sqlerrcode))
		ReThrowError(error);
	return error;
}
