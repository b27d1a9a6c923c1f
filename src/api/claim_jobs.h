/* claim_jobs.h: claiming jobs from one queue without waiting */
#ifndef JOBQ_CLAIM_JOBS_H
#define JOBQ_CLAIM_JOBS_H

#include "api/delivery.h"
#include "jobs/claims/claim.h"

extern int claim_jobs(const ClaimRequest *request, DeliveryWriter *out);

#endif
