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

#include "access/xact.h"
#include "access/xlog.h"
#include "miscadmin.h"
#include "nodes/value.h"
#include "replication/syncrep.h"
#include "replication/worker_internal.h"
#include "tcop/tcopprot.h"
#include "utils/guc.h"

#include "hooks/outbox_receiver.h"
#include "shmem/stalled_commits.h"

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
		stalled_commits_register(db);
	SyncRepWaitForLSN(GetFlushRecPtr(NULL), false);
	stalled_commits_unregister();
	RESUME_INTERRUPTS();
	AtEOXact_GUC(true, nest_level);
	CHECK_FOR_INTERRUPTS();
}

/*
 * Call this before each commit. It acts once per subscription process, in the transaction that
 * reads the subscription, which is before the process connects to the sender.
 */
void
outbox_receiver_precommit(void)
{
	static bool has_started = false;

	if (MySubscription == NULL || has_started)
		return;
	has_started = true;
	if (!list_member(MySubscription->publications, makeString("jobq_outbox")))
		return;
	/*
	 * A cancel request would end any wait for the standby, and let the process go on. Exit instead,
	 * as the process does if it is cancelled at any other time.
	 */
	pqsignal(SIGINT, die);
	wait_for_standby();
}
