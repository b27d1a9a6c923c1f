/*-------------------------------------------------------------------------
 *
 * backoff_call.c
 *		Has a process of its own call a backoff function.
 *
 * A backoff function runs with the privileges of the queue's owner, but the job fails in the
 * session of a worker. The worker can have prepared that session: with temporary tables and types,
 * or with a search path on which a procedural language compiles the owner's function for the rest
 * of the session. So no code of the owner runs there. And the function cannot prepare the session
 * for the worker either.
 *
 * The process is background/backoff_process.c. It starts when an SQL function of jobq first needs a
 * backoff function, and exits when that SQL function returns, so a worker that keeps its
 * transaction open does not use up a worker slot of the server. Both sides take turns with one
 * piece of dynamic shared memory.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "miscadmin.h"
#include "postmaster/bgworker.h"
#include "storage/dsm.h"
#include "utils/memutils.h"
#include "utils/timestamp.h"

#include "base/background_worker.h"
#include "base/compat.h"
#include "base/limits.h"
#include "jobs/backoff_call.h"

/* How long to wait for a free slot for background workers, and for the process and its answer. */
#define SLOT_WAIT_MS 1500
#define ANSWER_WAIT_MS 10000
#define POLL_MS 10

static dsm_segment *segment = NULL; /* NULL: there is no process */
static BackoffCall *call = NULL;
static BackgroundWorkerHandle *handle = NULL;

/* Ends the process, if there is one. Called at the end of a call or transaction. It cannot fail. */
void
backoff_call_end(void)
{
	dsm_segment *old = segment;

	if (old == NULL)
		return;
	segment = NULL;
	pg_atomic_exchange_u32(&call->state, BACKOFF_CALL_CLOSED);
	if (call->process)
		SetLatch(call->process);
	if (handle)
		pfree(handle);
	handle = NULL;
	dsm_detach(old);
}

/* Sleeps, and then handles interrupts. */
static void
sleep_for(long ms)
{
	(void) WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, ms,
					 wait_event_compat());
	ResetLatch(MyLatch);
	CHECK_FOR_INTERRUPTS();
}

/* Starts the process for functions of this role. Returns false if no slot is free. */
static bool
start_process(const char *owner)
{
	TimestampTz began = GetCurrentTimestamp();
	MemoryContext old;
	bool started;

	segment = dsm_create(sizeof(BackoffCall), DSM_CREATE_NULL_IF_MAXSEGMENTS);
	if (segment == NULL)
		return false;
	dsm_pin_mapping(segment); /* backoff_call_end() detaches it */
	call = dsm_segment_address(segment);
	memset(call, 0, sizeof(BackoffCall));
	pg_atomic_init_u32(&call->state, BACKOFF_CALL_ANSWERED);
	call->session = MyLatch;
	strlcpy(call->owner, owner, sizeof(call->owner));
	for (;;)
	{
		old = MemoryContextSwitchTo(TopMemoryContext);
		started = !shmem_is_launchers_turn() &&
				  background_worker_start("backoff", MyDatabaseId,
										  (int) dsm_segment_handle(segment), &handle);
		MemoryContextSwitchTo(old);
		if (started || TimestampDifferenceExceeds(began, GetCurrentTimestamp(), SLOT_WAIT_MS))
			return started;
		/* an idle scheduler can make room */
		pg_atomic_write_u64(&jobq_shared->worker_slot_asked, (uint64) GetCurrentTimestamp());
		shmem_wake_launcher();
		sleep_for(POLL_MS);
	}
}

/* Waits until the process has answered. Returns false if it has ended or does not start. */
static bool
wait_for_answer(void)
{
	TimestampTz began = GetCurrentTimestamp();

	while (pg_atomic_read_u32(&call->state) != BACKOFF_CALL_ANSWERED)
	{
		pid_t pid;

		if (GetBackgroundWorkerPid(handle, &pid) == BGWH_STOPPED)
			return pg_atomic_read_u32(&call->state) == BACKOFF_CALL_ANSWERED;
		if (TimestampDifferenceExceeds(began, GetCurrentTimestamp(), ANSWER_WAIT_MS))
		{
			TerminateBackgroundWorker(handle);
			return false;
		}
		sleep_for(POLL_MS * 10);
	}
	pg_read_barrier();
	return true;
}

/* Writes the question and returns the answer. Sets *failure if there is none. */
static int64
ask(QueueInfo *queue, int attempt, const text *error, const char **failure)
{
	if (segment == NULL && !start_process(role_ref_name(queue->owner)))
	{
		backoff_call_end();
		*failure = "the server has no free slot for a background worker to call it";
		return -1;
	}
	strlcpy(call->function, queue->backoff_function, sizeof(call->function));
	call->attempt = attempt;
	call->error_length = error ? Min((int) VARSIZE_ANY_EXHDR(error), JOBQ_MAX_ERROR_BYTES) : -1;
	if (error)
		memcpy(call->error, VARDATA_ANY(error), call->error_length);
	/* a full barrier, as is the one of SetLatch() */
	pg_atomic_exchange_u32(&call->state, BACKOFF_CALL_ASKED);
	if (call->process)
		SetLatch(call->process);
	if (!wait_for_answer())
	{
		backoff_call_end();
		*failure = "the process that calls it has ended";
		return -1;
	}
	if (call->delay < 0)
		*failure = pstrdup(call->message);
	return call->delay;
}

/*
 * Returns what the backoff function of a queue says, in microseconds. error is NULL, or not longer
 * than JOBQ_MAX_ERROR_BYTES. If the function fails or cannot be called, returns -1 and sets
 * *failure to the reason. Raises an error only if the caller is interrupted.
 */
int64
backoff_call(QueueInfo *queue, int attempt, const text *error, const char **failure)
{
	volatile int64 delay = -1;

	*failure = NULL;
	if (segment &&
		(strcmp(call->owner, role_ref_name(queue->owner)) != 0 || shmem_is_launchers_turn()))
		backoff_call_end();
	PG_TRY();
	{
		delay = ask(queue, attempt, error, failure);
	}
	PG_CATCH();
	{
		backoff_call_end();
		PG_RE_THROW();
	}
	PG_END_TRY();
	return delay;
}
