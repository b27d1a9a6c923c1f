/* erase.h: erasing a deleted job's data from other tables */
#ifndef JOBQ_ERASE_H
#define JOBQ_ERASE_H

#include "transaction/deferred_list.h"

extern DeferredList jobs_to_erase;

extern void erase_add_job(int64 job_id);
extern void erase_flush_jobs(void);

#endif
