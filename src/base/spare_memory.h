/* spare_memory.h: lets a process keep some freed memory for its next statement */
#ifndef JOBQ_SPARE_MEMORY_H
#define JOBQ_SPARE_MEMORY_H

extern void spare_memory_keep(void);

#endif
