/* problem_ready_jobs.h: checks for ready jobs that workers don't run */
#ifndef JOBQ_PROBLEM_READY_JOBS_H
#define JOBQ_PROBLEM_READY_JOBS_H

#include "monitoring/problem_scan.h"

extern void check_ready_jobs(ProblemScan *scan, const QueueStats *stats);
extern void report_stalls(ProblemScan *scan);
extern void check_unrunnable_jobs(ProblemScan *scan);

#endif
