/* problem_dependencies.h: checks for pending jobs that will never become ready */
#ifndef JOBQ_PROBLEM_DEPENDENCIES_H
#define JOBQ_PROBLEM_DEPENDENCIES_H

#include "monitoring/problem_scan.h"

extern void problem_check_stuck_jobs(ProblemScan *scan);
extern void problem_check_dependency_cycles(ProblemScan *scan);
extern void problem_check_open_batches(ProblemScan *scan);
extern void problem_check_full_inboxes(ProblemScan *scan);

#endif
