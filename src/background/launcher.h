/* launcher.h: the process that starts a scheduler in each database that needs one */
#ifndef JOBQ_LAUNCHER_H
#define JOBQ_LAUNCHER_H

extern void launcher_register(void);

#endif
