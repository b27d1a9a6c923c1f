/* problem_failures.h: checks for failing, dead and lost jobs */
#ifndef JOBQ_PROBLEM_FAILURES_H
#define JOBQ_PROBLEM_FAILURES_H

#include "monitoring/problem_scan.h"

extern void problem_check_lost_leases(ProblemScan *scan, QueueInfo *queue);
extern void problem_check_retrying_jobs(ProblemScan *scan);
extern Datum problem_check_schedules(ProblemScan *scan);
extern Datum problem_list_reported_dead_jobs(int32 queue_id);
extern void problem_check_dead_jobs(ProblemScan *scan, Datum reported_ids);
extern void problem_check_lost_jobs(ProblemScan *scan);

#endif
