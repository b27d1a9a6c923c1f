/* utility.h: what jobq adds to utility statements */
#ifndef JOBQ_UTILITY_H
#define JOBQ_UTILITY_H

extern void utility_init(void);

#endif
