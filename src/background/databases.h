/* databases.h: what the launcher knows about the databases of the server */
#ifndef JOBQ_DATABASES_H
#define JOBQ_DATABASES_H

#include "nodes/pg_list.h"

/* How long the launcher waits before it looks at a locked database again, in microseconds. */
#define DATABASE_LOCKED_RETRY_USECS (200 * 1000)
/* The same for a closed one. Nothing reports its opening, which can be an UPDATE of pg_database. */
#define DATABASE_CLOSED_RETRY_USECS (1000 * 1000)

typedef struct DatabaseInfo
{
	Oid oid;
	bool allows_connections; /* allows connections */
	bool is_template;
} DatabaseInfo;

typedef enum DatabaseState
{
	DATABASE_OPEN,
	DATABASE_LOCKED, /* a session is dropping, copying, renaming or moving it */
	DATABASE_CLOSED, /* it allows no connections */
	DATABASE_DROPPED
} DatabaseState;

extern List *databases_list(void);
extern DatabaseInfo *databases_find(List *databases, Oid oid);
extern DatabaseState database_state(Oid oid);

#endif
