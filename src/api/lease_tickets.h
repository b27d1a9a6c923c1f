/* lease_tickets.h: creating leases for claimed tickets */
#ifndef JOBQ_LEASE_TICKETS_H
#define JOBQ_LEASE_TICKETS_H

#include "api/delivery.h"
#include "jobs/claims/claim.h"
#include "store/store_ticket.h"

extern int lease_tickets(const ClaimRequest *request, Ticket *tickets, int n, DeliveryWriter *out);

#endif
