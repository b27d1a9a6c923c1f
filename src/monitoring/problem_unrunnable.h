/* problem_unrunnable.h: checks for jobs that workers release because they can't run them */
#ifndef JOBQ_PROBLEM_UNRUNNABLE_H
#define JOBQ_PROBLEM_UNRUNNABLE_H

#include "monitoring/problem_scan.h"

extern void problem_check_unrunnable_jobs(ProblemScan *scan);

#endif
