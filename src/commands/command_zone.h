/* command_zone.h: checks which date a scheduled command would see */
#ifndef JOBQ_COMMAND_ZONE_H
#define JOBQ_COMMAND_ZONE_H

#include "pgtime.h"

extern void command_zone_check(const char *sql, Oid role, pg_tz *schedule_zone);

#endif
