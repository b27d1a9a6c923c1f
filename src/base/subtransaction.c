/*-------------------------------------------------------------------------
 *
 * subtransaction.c
 *		Runs a function so that an error undoes only what this function has done.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "utils/memutils.h"
#include "utils/resowner.h"

#include "base/subtransaction.h"

/*
 * Runs a function in a subtransaction, and commits it if the function returns true. Otherwise, and
 * after an error, rolls it back and returns false. Sets *error to the error, copied to the current
 * memory context, or to NULL. The caller can raise it again with ReThrowError().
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

/* Returns true if the cause of an error is the server or its state, and not the function. */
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
 * Like subtransaction_run(), but returns the error or NULL. Raises an error again if it comes from
 * the state of the server, as a cancellation does.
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
