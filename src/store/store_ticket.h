/* store_ticket.h: ready and delayed tickets */
#ifndef JOBQ_STORE_TICKET_H
#define JOBQ_STORE_TICKET_H

#include "base/counters.h"
#include "store/store.h"

/*
 * A ticket from the ready or delayed table. Claims also use this struct for jobs taken from a
 * group's backlog. The fields from group_seq onward apply only to those jobs.
 */
typedef struct Ticket
{
	ItemPointerData tid;
	int64 seq;              /* position in its lane (ready tickets only) */
	TimestampTz visible_at; /* due time (delayed tickets only) */
	int64 job_id;           /* job ID, or the group ID for a group's ticket */
	int32 queue_id;
	int32 attempt; /* attempts used so far */
	int16 lane;
	int16 priority;
	ItemPointerData job_tid;  /* probable TID of the job's row */
	bool inserted_by_my_xact; /* inserted by the current transaction? */
	/* True for a delayed ticket whose job joins its group's backlog when it comes due. */
	bool joins_group;
	/*
	 * True for a delayed ticket whose job is waiting in suspend() or, if visible_at is infinity, in
	 * await().
	 */
	bool suspended;
	/*
	 * For a new job's ready ticket, an upper bound on the size of its payload and headers, or 0 if
	 * unknown.
	 */
	int16 bytes;
	int64 group_id; /* 0 if not in a group */
	/* For a group's ticket, a lower bound on the group_seq of the group's jobs. */
	int64 from_group_seq;
	/* When the job became ready, or 0 if it has been ready since it was created. */
	TimestampTz since;
	/*
	 * For a parallel group's ticket, the number of leases that the group has started. In a recheck
	 * request (see ticket_is_recheck_request()), the number of leases released.
	 */
	int64 leases;
	int32 crashes; /* crash count if claimed as a suspect, otherwise 0 */

	/*
	 * A request to recheck all of a queue's groups is repeated until all transactions older than
	 * recheck_xid have finished (see group_recheck.c). These fields are set only in such repeats.
	 */
	TransactionId recheck_xid;
	int32 recheck_ms; /* current delay between rechecks */

	int64 group_seq;
	int64 group_lease_usecs; /* lease duration set by the group or job, or 0 */
	/*
	 * The start time that was used to charge the group's rate limit, or DT_NOBEGIN if the group has
	 * no rate limit. The lease must start at the same time.
	 */
	TimestampTz group_lease_start;
	/*
	 * Determines the position of the group's ticket when it is requeued (see
	 * group_turn_requeue_seq()). 0 means that it gets a new sequence number.
	 */
	int64 return_seq;
	bool starts_lease; /* is this the first job of a lease? */
} Ticket;

/* Is this delayed row a request for the scheduler to recheck a group, rather than a ticket? */
static inline bool
ticket_is_recheck_request(const Ticket *ticket)
{
	return ticket->group_id > 0 && ticket->job_id != ticket->group_id;
}

/* Return the queue counter that a ticket's job counts toward. */
static inline JobqCounter
ticket_counter(JobqTable table_id, const Ticket *ticket)
{
	if (table_id == TABLE_READY)
		return COUNT_READY;
	if (ticket->suspended)
		return COUNT_SUSPENDED;
	return TIMESTAMP_IS_NOEND(ticket->visible_at) ? COUNT_PENDING : COUNT_DELAYED;
}

/* Return the state name for a job whose ticket is in the delayed table. */
static inline const char *
ticket_delayed_state(const Ticket *ticket)
{
	JobqCounter counter = ticket_counter(TABLE_DELAYED, ticket);

	if (counter == COUNT_SUSPENDED)
		return "suspended";
	return counter == COUNT_PENDING ? "pending" : "delayed";
}

/* Return the time at which a ticket's job became ready. */
static inline TimestampTz
store_ready_since(const Ticket *ticket, TupleTableSlot *job)
{
	return ticket->since != 0 ? ticket->since
							  : (TimestampTz) DatumGetInt64(slot_value(job, Anum_job_created));
}

extern void store_ready_fill(TupleTableSlot *slot, const Ticket *ticket);
extern void store_delayed_fill(TupleTableSlot *slot, const Ticket *ticket);
extern void store_ticket_read(JobqTable table_id, TupleTableSlot *slot, Ticket *ticket);
extern void store_ready_scan(StoreScan *scan, StoreTable *ready, Snapshot snapshot, int32 queue_id,
							 int lane, int priority, int64 lo, int64 hi);
extern bool store_ready_next_priority(StoreTable *ready, Snapshot snapshot, int32 queue_id,
									  int lane, int after_priority, int16 *priority);
extern void store_delayed_scan(StoreScan *scan, StoreTable *delayed, Snapshot snapshot,
							   int32 queue_id, TimestampTz lo, TimestampTz hi);
extern bool store_ticket_find_by_group(JobqTable table_id, StoreTable *t, Snapshot snapshot,
									   int64 group_id, Ticket *ticket);
extern bool store_ticket_find(JobqTable table_id, StoreTable *t, Snapshot snapshot, int64 job_id,
							  int32 queue_id, int16 priority, Ticket *ticket);

#endif
