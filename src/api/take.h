/* take.h: takes jobs of one queue, without waiting */
#ifndef JOBQ_TAKE_H
#define JOBQ_TAKE_H

#include "api/delivery.h"
#include "jobs/claims/claim.h"

extern int take_jobs(const ClaimRequest *request, Deliveries *out);

#endif
