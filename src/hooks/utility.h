/* utility.h: ProcessUtility and object access hooks */
#ifndef JOBQ_UTILITY_H
#define JOBQ_UTILITY_H

extern void utility_hooks_init(void);

#endif
