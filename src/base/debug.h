/* debug.h: points at which an isolation test can stop a session; a normal build has none */
#ifndef JOBQ_DEBUG_H
#define JOBQ_DEBUG_H

#ifdef JOBQ_DEBUG
extern void debug_point(const char *name);
#define DEBUG_POINT(name) debug_point(name)
#else
#define DEBUG_POINT(name) ((void) 0)
#endif

#endif
