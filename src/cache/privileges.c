/*-------------------------------------------------------------------------
 *
 * privileges.c
 *		The rights of roles on queues.
 *
 * To use a queue, a role needs EXECUTE on the SQL function and a right on the queue. The server
 * checks the first, and this file the second. jobq.grant_queue() grants both.
 *
 * jobq.queue_acl stores the names of roles, so a dump can be restored in any order. The session
 * caches the rights of a role on a queue. It finds them out again after a change of the queue's
 * settings or rights, of which triggers on both tables inform all sessions, and after a change of
 * any role or membership.
 *
 * A user without rights on a queue cannot find out whether it exists: the error is the same. A job
 * of such a queue looks like one that does not exist.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/genam.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "catalog/namespace.h"
#include "catalog/pg_authid.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_type.h"
#include "mb/pg_wchar.h"
#include "miscadmin.h"
#include "utils/acl.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/catcache.h"
#include "utils/fmgroids.h"
#include "utils/hsearch.h"
#include "utils/inval.h"
#include "utils/memutils.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"

#include "base/args.h"
#include "cache/installation.h"
#include "cache/privileges.h"
#include "cache/spi.h"

/* How many pairs of role and queue a session caches. */
#define MAX_KNOWN 10000

/* Columns of jobq.queue_acl. */
enum
{
	Anum_acl_queue_id = 1,
	Anum_acl_role,
	Anum_acl_privileges
};

typedef struct KnownKey
{
	int32 queue_id;
	Oid role;
} KnownKey;

/* The cached rights of a role on a queue. */
typedef struct Known
{
	KnownKey key;      /* hash key */
	uint32 loads;      /* QueueInfo.loads when the rights were found out */
	uint32 generation; /* roles_generation at that time */
	uint32 rights;
} Known;

static HTAB *known = NULL;
static uint32 roles_generation = 0; /* changes with every role and membership */

/* Syscache callback for changes of roles and memberships. */
static void
roles_changed(Datum arg, int cacheid, uint32 hashvalue)
{
	roles_generation++;
}

/* Creates the cache if there is none, or replaces it by an empty one if it is full. */
static void
known_init(void)
{
	static bool registered = false;
	HASHCTL info = {
		.keysize = sizeof(KnownKey), .entrysize = sizeof(Known), .hcxt = CacheMemoryContext};

	if (!registered)
	{
		CacheRegisterSyscacheCallback(AUTHMEMROLEMEM, roles_changed, (Datum) 0);
		CacheRegisterSyscacheCallback(AUTHOID, roles_changed, (Datum) 0);
		registered = true;
	}
	if (known && hash_get_num_entries(known) < MAX_KNOWN)
		return;
	if (known)
		hash_destroy(known);
	known = NULL;
	known = hash_create("jobq rights", 64, &info, HASH_ELEM | HASH_BLOBS | HASH_CONTEXT);
}

/* Returns true if the role has the privileges of the role with this name, if that exists. */
static bool
is_member(Oid role, const char *name)
{
	Oid oid = get_role_oid(name, true);

	return OidIsValid(oid) && has_privs_of_role(role, oid);
}

/* Returns the right that a privilege such as "enqueue" gives, or 0 if it does not exist. */
uint32
rights_named(const char *privilege)
{
	if (strcmp(privilege, "enqueue") == 0)
		return RIGHT_ENQUEUE;
	if (strcmp(privilege, "consume") == 0)
		return RIGHT_CONSUME;
	if (strcmp(privilege, "manage") == 0)
		return RIGHT_MANAGE;
	return 0;
}

/* Returns the rights for the array of privileges in a row of jobq.queue_acl. */
static uint32
rights_of_array(ArrayType *array)
{
	uint32 rights = 0;
	Datum *elements;
	bool *nulls;
	int n;

	deconstruct_array(array, TEXTOID, -1, false, TYPALIGN_INT, &elements, &nulls, &n);
	for (int i = 0; i < n; i++)
		if (!nulls[i])
			rights |= rights_named(TextDatumGetCString(elements[i]));
	return rights;
}

/*
 * Returns the rights on a queue that were granted to a role, to roles of which it is a member, and
 * to public.
 */
static uint32
granted(int32 queue_id, Oid role)
{
	Relation rel = installation_open(TABLE_QUEUE_ACL, AccessShareLock);
	Snapshot snapshot = RegisterSnapshot(GetLatestSnapshot());
	uint32 rights = 0;
	ScanKeyData key;
	SysScanDesc scan;
	HeapTuple tuple;

	ScanKeyInit(&key, Anum_acl_queue_id, BTEqualStrategyNumber, F_INT4EQ, Int32GetDatum(queue_id));
	scan = systable_beginscan(rel, installation_index_oid(TABLE_QUEUE_ACL, 0), true, snapshot, 1,
							  &key);
	while (HeapTupleIsValid(tuple = systable_getnext(scan)))
	{
		bool isnull;
		char *name =
			TextDatumGetCString(heap_getattr(tuple, Anum_acl_role, RelationGetDescr(rel), &isnull));

		if (strcmp(name, "public") == 0 || is_member(role, name))
			rights |= rights_of_array(DatumGetArrayTypeP(
				heap_getattr(tuple, Anum_acl_privileges, RelationGetDescr(rel), &isnull)));
	}
	systable_endscan(scan);
	UnregisterSnapshot(snapshot);
	table_close(rel, AccessShareLock);
	return rights;
}

/* Returns the rights that a role has on all queues without a grant. */
static uint32
rights_on_all(Oid role)
{
	if (superuser_arg(role) || has_privs_of_role(role, spi_owner()))
		return RIGHTS_GRANTED | RIGHT_OWN | RIGHT_MONITOR;
	return has_privs_of_role(role, ROLE_PG_MONITOR) ? RIGHT_MONITOR : 0;
}

/*
 * Returns the rights of a role on a queue. queue is NULL if the queue was dropped. The caller has
 * called verb_check() in this transaction.
 */
uint32
rights_of(QueueInfo *queue, Oid role)
{
	KnownKey key;
	Known *entry;
	uint32 generation;
	uint32 rights;

	/* The server caches who is a superuser, so this is faster than a search in our cache. */
	if (superuser_arg(role) || queue == NULL)
		return rights_on_all(role);
	memset(&key, 0, sizeof(key));
	key.queue_id = queue->id;
	key.role = role;
	entry = known ? hash_search(known, &key, HASH_FIND, NULL) : NULL;
	if (entry && entry->loads == queue->loads && entry->generation == roles_generation)
		return entry->rights;

	known_init();
	generation = roles_generation; /* a change from now on makes the entry stale */
	rights = rights_on_all(role);
	if (is_member(role, queue->owner))
		rights |= RIGHTS_GRANTED | RIGHT_OWN | RIGHT_MONITOR;
	if ((rights & RIGHT_OWN) == 0)
		rights |= granted(queue->id, role);
	entry = hash_search(known, &key, HASH_ENTER, NULL);
	entry->loads = queue->loads;
	entry->generation = generation;
	entry->rights = rights;
	return rights;
}

/* Returns true if the current user has at least one of the given rights, or owns the queue. */
bool
rights_has(QueueInfo *queue, uint32 rights)
{
	return (rights_of(queue, GetUserId()) & (rights | RIGHT_OWN)) != 0;
}

/*
 * Returns true if the current user has at least one of the given rights, or if he may enqueue to
 * the queue and has enqueued the job himself. enqueued_by is the column of that name, or NULL.
 * queue is NULL if the queue was dropped.
 */
bool
rights_has_job(QueueInfo *queue, uint32 rights, const text *enqueued_by)
{
	if (rights_has(queue, rights))
		return true;
	return enqueued_by && rights_has(queue, RIGHT_ENQUEUE) &&
		   is_member(GetUserId(), text_to_cstring(enqueued_by));
}

/* Does the same as rights_has() for the id of a queue, which may have been dropped. */
bool
rights_has_id(int32 queue_id, uint32 rights)
{
	return superuser() || rights_has(queue_by_id(queue_id), rights);
}

/* Returns true if the current user has all rights on all queues. */
bool
rights_has_all(void)
{
	return (rights_on_all(GetUserId()) & RIGHT_OWN) != 0;
}

/*
 * Returns true if the current user may know which queues exist. This includes users who may create
 * queues, as they can find it out by trying to create one.
 */
static bool
may_know_queues(void)
{
	CatCList *list;
	Oid schema = get_namespace_oid(JOBQ_SCHEMA, true);
	bool may = false;

	if (rights_on_all(GetUserId()) != 0)
		return true;
	list = SearchSysCacheList1(PROCNAMEARGSNSP, CStringGetDatum("create_queue"));
	for (int i = 0; i < list->n_members && !may; i++)
	{
		Form_pg_proc form = (Form_pg_proc) GETSTRUCT(&list->members[i]->tuple);

		may = form->pronamespace == schema &&
			  function_aclcheck_compat(form->oid, GetUserId()) == ACLCHECK_OK;
	}
	ReleaseSysCacheList(list);
	return may;
}

/* Returns the name of a privilege that gives one of the rights, for messages. */
static const char *
right_name(uint32 rights)
{
	if (rights & RIGHT_ENQUEUE)
		return "enqueue";
	if (rights & RIGHT_CONSUME)
		return "consume";
	return "manage";
}

/*
 * Returns the queue with this name if the current user has at least one of the given rights.
 * Otherwise raises 42501, also if there is no such queue. Raises 42704 for a missing queue only if
 * the user may know which queues exist.
 */
QueueInfo *
rights_queue(const text *name, uint32 rights)
{
	QueueInfo *queue = queue_find(name);
	int length;

	if (queue && rights_has(queue, rights))
		return queue;
	if (queue == NULL && may_know_queues())
		(void) queue_by_name(name); /* raises 42704 */
	length = pg_mbcliplen(VARDATA_ANY(name), VARSIZE_ANY_EXHDR(name), JOBQ_MAX_QUEUE_NAME);

	ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
					errmsg("permission denied for queue \"%.*s\"", length, VARDATA_ANY(name)),
					rights == RIGHT_OWN
						? errhint("If the queue exists, only its owner can do this.")
						: errhint("If the queue exists, its owner can grant the privilege %s with "
								  "jobq.grant_queue().",
								  right_name(rights))));
	return NULL; /* keep compiler quiet */
}

/* Does the same for an argument of an SQL function. Raises 22004 if it is null. */
QueueInfo *
rights_queue_arg(FunctionCallInfo fcinfo, int argno, uint32 rights)
{
	arg_not_null(fcinfo, argno, "queue");
	return rights_queue(PG_GETARG_TEXT_PP(argno), rights);
}
