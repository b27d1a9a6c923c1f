/* job_outcome.h: how a job finished */
#ifndef JOBQ_JOB_OUTCOME_H
#define JOBQ_JOB_OUTCOME_H

/*
 * How a job finished. The history and dependency tables store this as a one-letter code, which is
 * private to store/.
 */
typedef enum JobOutcome
{
	OUTCOME_NONE, /* not finished, or no longer on record */
	OUTCOME_COMPLETED,
	OUTCOME_CANCELLED,
	OUTCOME_EXPIRED,
	OUTCOME_DEAD,
	OUTCOME_DELETED
} JobOutcome;

extern Datum store_outcome_encode(JobOutcome outcome);
extern JobOutcome store_outcome_decode(Datum letter);
extern const char *store_outcome_name(JobOutcome outcome);

#endif
