/* debug.h: injection points for concurrency tests, compiled out of normal builds */
#ifndef JOBQ_DEBUG_H
#define JOBQ_DEBUG_H

#ifdef JOBQ_DEBUG
extern void debug_point(const char *name);
extern void debug_disk_full(Oid table);
#define DEBUG_POINT(name) debug_point(name)
#define DEBUG_DISK_FULL(table) debug_disk_full(table)
#else
#define DEBUG_POINT(name) ((void) 0)
#define DEBUG_DISK_FULL(table) ((void) 0)
#endif

#endif
