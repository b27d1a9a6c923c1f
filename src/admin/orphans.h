/* orphans.h: taking over a queue whose owner no longer exists */
#ifndef JOBQ_ORPHANS_H
#define JOBQ_ORPHANS_H

extern bool orphan_can_take_over_queue(const text *name);
extern void orphan_take_over_queue(const text *name);

#endif
