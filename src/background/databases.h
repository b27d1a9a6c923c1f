/* databases.h: pg_database lookups for the launcher */
#ifndef JOBQ_DATABASES_H
#define JOBQ_DATABASES_H

#include "nodes/pg_list.h"

/* How often the launcher rechecks a locked database. */
#define DATABASE_LOCKED_RETRY_USECS (200 * 1000)
/*
 * How often the launcher rechecks a database that disallows connections. We have to poll, because
 * the database can be reopened with a plain UPDATE of pg_database.
 */
#define DATABASE_CLOSED_RETRY_USECS (1000 * 1000)

typedef struct DatabaseInfo
{
	Oid oid;
	bool allows_connections;
	bool is_template;
} DatabaseInfo;

typedef enum DatabaseState
{
	DATABASE_OPEN,
	DATABASE_LOCKED, /* being dropped, copied, renamed or moved */
	DATABASE_CLOSED, /* datallowconn is false */
	DATABASE_DROPPED
} DatabaseState;

extern List *databases_list(void);
extern DatabaseInfo *databases_find(List *databases, Oid oid);
extern DatabaseState database_state(Oid oid);

#endif
