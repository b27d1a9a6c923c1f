/*-------------------------------------------------------------------------
 *
 * outbox_receiver.c
 *		Keeps an outbox from confirming jobs that a synchronous standby lacks.
 *
 * The process that receives an outbox waits for the standby after each commit, and only then
 * confirms the transaction to the sender; see prepare_for_failover() in outbox.sql. If that wait is
 * cut short, the transaction remains committed locally. The next process would confirm it, and a
 * failover would lose its jobs. So each new process first waits until the standby has caught up.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include <signal.h>

#include "access/xlog.h"
#include "miscadmin.h"
#include "nodes/value.h"
#include "replication/syncrep.h"
#include "replication/worker_internal.h"
#include "tcop/tcopprot.h"
#include "utils/guc.h"

#include "hooks/outbox_receiver.h"
#include "shmem/lease_grace.h"

/* Wait until the synchronous standbys, if any, have flushed everything that we have. */
static void
wait_for_standby(void)
{
	DbSlot *db = shmem_db_find(MyDatabaseId);
	int nest_level = NewGUCNestLevel();

	(void) set_config_option("synchronous_commit", "on", PGC_SUSET, PGC_S_SESSION, GUC_ACTION_SAVE,
							 true, 0, false);
	HOLD_INTERRUPTS();
	if (db)
		lease_grace_register_commit(db);
	SyncRepWaitForLSN(GetFlushRecPtr(NULL), false);
	lease_grace_unregister_commit();
	RESUME_INTERRUPTS();
	AtEOXact_GUC(true, nest_level);
	CHECK_FOR_INTERRUPTS();
}

/*
 * Call this for each transaction event. A subscription's process first commits after it has read
 * the subscription, which is before it connects to the sender.
 */
void
outbox_receiver_at_xact_event(XactEvent event)
{
	static bool has_waited = false;
	static bool exits_if_cancelled = false;

	if (MySubscription == NULL || (event != XACT_EVENT_PRE_COMMIT && event != XACT_EVENT_COMMIT))
		return;
	if (event == XACT_EVENT_COMMIT)
	{
		if (exits_if_cancelled)
			pqsignal(SIGINT, StatementCancelHandler);
		exits_if_cancelled = false;
		return;
	}
	if (!list_member(MySubscription->publications, makeString("jobq_outbox")))
		return;
	/*
	 * A cancel request would end the wait for the standby, and let the process go on. Exit instead,
	 * as the process does if it is cancelled at any other time.
	 */
	pqsignal(SIGINT, die);
	exits_if_cancelled = true;
	CHECK_FOR_INTERRUPTS();
	if (!has_waited)
		wait_for_standby();
	has_waited = true;
}
