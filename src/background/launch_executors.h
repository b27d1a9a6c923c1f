/* launch_executors.h: the part of the launcher that starts executors */
#ifndef JOBQ_LAUNCH_EXECUTORS_H
#define JOBQ_LAUNCH_EXECUTORS_H

#include "datatype/timestamp.h"

extern TimestampTz launch_executors(void);

#endif
