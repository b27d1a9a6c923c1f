/* dependency_resolve.h: what a commit does for jobs that wait for others */
#ifndef JOBQ_DEPENDENCY_RESOLVE_H
#define JOBQ_DEPENDENCY_RESOLVE_H

#include "jobq.h"

extern void dependency_resolve(bool prepare, bool unlimited);

#endif
