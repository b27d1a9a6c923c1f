/* due_ticket.h: promotion of due tickets from delayed to ready */
#ifndef JOBQ_DUE_TICKET_H
#define JOBQ_DUE_TICKET_H

#include "cache/queue_cache.h"
#include "store/store.h"
#include "store/store_ticket.h"

extern int due_ticket_promote(DbSlot *db, QueueInfo *queue, StoreTable *ready, Ticket *tickets,
							  int n);
extern text *due_ticket_group_key(StoreTable **job, Snapshot snapshot, Ticket *ticket);
extern void due_ticket_promote_for_claim(DbSlot *db, QueueInfo *queue, int max, TimestampTz from,
										 bool include_groups, int64 *first_seq);
extern TimestampTz due_ticket_next_time(const QueueInfo *queue, TimestampTz after);

#endif
