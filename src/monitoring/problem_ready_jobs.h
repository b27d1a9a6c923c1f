/* problem_ready_jobs.h: checks for ready jobs that workers don't run */
#ifndef JOBQ_PROBLEM_READY_JOBS_H
#define JOBQ_PROBLEM_READY_JOBS_H

#include "monitoring/problem_scan.h"

extern void problem_check_ready_jobs(ProblemScan *scan, const QueueStats *stats);
extern void problem_report_stalls(ProblemScan *scan);

#endif
