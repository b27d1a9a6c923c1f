/* suspect.h: limits how many repeatedly crashing jobs a worker may hold */
#ifndef JOBQ_SUSPECT_H
#define JOBQ_SUSPECT_H

#include "shmem/shmem.h"

/* How many more suspects a claim may take. Set db and worker, and end with suspect_room_end(). */
typedef struct SuspectRoom
{
	DbSlot *db;
	const text *worker; /* NULL: it gave no name */
	bool counted;       /* the claim has tried to lock the worker, and free is set */
	bool locked;
	bool used; /* the claim has taken a suspect */
	int free;
} SuspectRoom;

extern int64 suspect_holder(const text *worker);
extern bool suspect_fits(SuspectRoom *room, int crashes);
extern void suspect_taken(SuspectRoom *room, int crashes);
extern void suspect_room_end(SuspectRoom *room);

#endif
