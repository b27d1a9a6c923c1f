/* problem_groups.h: checks for groups that hold up their jobs */
#ifndef JOBQ_PROBLEM_GROUPS_H
#define JOBQ_PROBLEM_GROUPS_H

#include "monitoring/problem_scan.h"

extern void problem_check_blocked_groups(ProblemScan *scan);
extern void problem_summarize_unlisted_groups(ProblemScan *scan);
extern void problem_check_group_cool_downs(ProblemScan *scan);
extern void problem_check_retrying_groups(ProblemScan *scan);

#endif
