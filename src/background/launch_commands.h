/* launch_commands.h: the part of the launcher that starts SQL commands */
#ifndef JOBQ_LAUNCH_COMMANDS_H
#define JOBQ_LAUNCH_COMMANDS_H

#include "datatype/timestamp.h"

extern TimestampTz launch_commands(void);

#endif
