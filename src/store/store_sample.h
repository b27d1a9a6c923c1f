/* store_sample.h: finds the groups with the longest backlogs */
#ifndef JOBQ_STORE_SAMPLE_H
#define JOBQ_STORE_SAMPLE_H

#include "store/store.h"

typedef struct GroupSample
{
	int64 group_id;
	int64 npages; /* number of leaf pages that start with this group */
} GroupSample;

extern int store_backlog_sample(StoreTable *backlog, GroupSample **sample);

#endif
