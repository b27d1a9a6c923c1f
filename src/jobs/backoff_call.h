/* backoff_call.h: has a process of its own call a backoff function */
#ifndef JOBQ_BACKOFF_CALL_H
#define JOBQ_BACKOFF_CALL_H

#include "port/atomics.h"
#include "storage/latch.h"

#include "base/limits.h"
#include "cache/queue_cache.h"

/* Whose turn it is. */
typedef enum BackoffCallState
{
	BACKOFF_CALL_ANSWERED, /* the session reads the answer, or writes the next question */
	BACKOFF_CALL_ASKED,    /* the process calls the function */
	BACKOFF_CALL_CLOSED    /* the session is gone, so the process must exit */
} BackoffCallState;

/* The shared memory of a session and the process that calls the backoff function for it. */
typedef struct BackoffCall
{
	pg_atomic_uint32 state;
	Latch *session;
	Latch *process; /* NULL until the process has started */

	/* the question */
	char owner[NAMEDATALEN]; /* the process calls functions of this role only */
	char function[8 * NAMEDATALEN];
	int attempt;
	int error_length; /* -1: the failure has no error text */
	char error[JOBQ_MAX_ERROR_BYTES];

	/* the answer */
	int64 delay;        /* microseconds; -1: the function has failed */
	char message[1024]; /* why */
} BackoffCall;

extern int64 backoff_call(QueueInfo *queue, int attempt, const text *error, const char **failure);
extern void backoff_call_end(void);

#endif
