/*-------------------------------------------------------------------------
 *
 * privileges.c
 *		The privileges of roles on queues.
 *
 * Every role can execute the functions that work on a queue. So the checks of this file are all
 * that separates the roles, and a function makes its check before it locks or changes anything.
 *
 * The session caches the privileges of a role on a queue. It computes them again after a change of
 * any role or membership, and after a change of the queue's settings or grants. Triggers on both
 * tables report such a change to all sessions.
 *
 * A user without privileges on a queue cannot find out whether it exists: the error is the same. A
 * job of such a queue looks like one that does not exist.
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
#include "base/limits.h"
#include "base/names.h"
#include "base/utf8.h"
#include "cache/installation.h"
#include "cache/privileges.h"
#include "cache/spi.h"

/* How many pairs of role and queue a session caches. */
#define MAX_CACHE_ENTRIES 10000

/* Columns of jobq_internal.queue_acl. */
enum
{
	Anum_acl_queue_id = 1,
	Anum_acl_role,
	Anum_acl_privileges
};

typedef struct PrivilegeCacheKey
{
	int32 queue_id;
	Oid role;
} PrivilegeCacheKey;

/* The cached privileges of a role on a queue. */
typedef struct PrivilegeCacheEntry
{
	PrivilegeCacheKey key;   /* hash key */
	uint32 queue_generation; /* QueueInfo.loads when the privileges were computed */
	uint32 roles_generation; /* roles_generation at that time */
	uint32 privileges;
} PrivilegeCacheEntry;

static HTAB *privilege_cache = NULL;
static uint32 roles_generation = 0; /* changes with every role and membership */

/* Syscache callback for changes of roles, of memberships and of the owner of the database. */
static void
role_syscache_callback(Datum arg, int cacheid, uint32 hashvalue)
{
	roles_generation++;
}

/* Creates the cache if there is none, or replaces it by an empty one if it is full. */
static void
init_privilege_cache(void)
{
	static bool registered = false;
	HASHCTL info = {.keysize = sizeof(PrivilegeCacheKey),
					.entrysize = sizeof(PrivilegeCacheEntry),
					.hcxt = CacheMemoryContext};

	if (!registered)
	{
		CacheRegisterSyscacheCallback(AUTHMEMROLEMEM, role_syscache_callback, (Datum) 0);
		CacheRegisterSyscacheCallback(AUTHOID, role_syscache_callback, (Datum) 0);
		CacheRegisterSyscacheCallback(DATABASEOID, role_syscache_callback, (Datum) 0);
		registered = true;
	}
	if (privilege_cache && hash_get_num_entries(privilege_cache) < MAX_CACHE_ENTRIES)
		return;
	if (privilege_cache)
		hash_destroy(privilege_cache);
	privilege_cache = NULL;
	privilege_cache =
		hash_create("jobq privileges", 64, &info, HASH_ELEM | HASH_BLOBS | HASH_CONTEXT);
}

/* Returns true if the role has the privileges of another one, if that exists. */
static bool
has_privs_of_role_ref(Oid role, const RoleRef *other)
{
	Oid oid = role_ref_oid(other);

	return OidIsValid(oid) && has_privs_of_role(role, oid);
}

/* Returns the bit of a queue privilege such as "enqueue", or 0 if there is no such privilege. */
uint32
privileges_from_name(const char *privilege)
{
	if (strcmp(privilege, "enqueue") == 0)
		return PRIVILEGE_ENQUEUE;
	if (strcmp(privilege, "consume") == 0)
		return PRIVILEGE_CONSUME;
	if (strcmp(privilege, "manage") == 0)
		return PRIVILEGE_MANAGE;
	if (strcmp(privilege, "read") == 0)
		return PRIVILEGE_READ;
	return 0;
}

/* Returns the bits for the array of privilege names in a row of jobq_internal.queue_acl. */
static uint32
privileges_from_array(ArrayType *array)
{
	uint32 privileges = 0;
	Datum *elements;
	bool *nulls;
	int n;

	deconstruct_array(array, TEXTOID, -1, false, TYPALIGN_INT, &elements, &nulls, &n);
	for (int i = 0; i < n; i++)
		if (!nulls[i])
			privileges |= privileges_from_name(TextDatumGetCString(elements[i]));
	return privileges;
}

/*
 * Returns the privileges on a queue that were granted to a role, to roles of which it is a member,
 * and to public.
 */
static uint32
get_granted_privileges(int32 queue_id, Oid role)
{
	Relation rel = installation_open_table(TABLE_QUEUE_ACL, AccessShareLock);
	Snapshot snapshot = RegisterSnapshot(GetLatestSnapshot());
	uint32 privileges = 0;
	ScanKeyData key;
	SysScanDesc scan;
	HeapTuple tuple;

	ScanKeyInit(&key, Anum_acl_queue_id, BTEqualStrategyNumber, F_INT4EQ, Int32GetDatum(queue_id));
	scan = systable_beginscan(rel, installation_index_oid(TABLE_QUEUE_ACL, 0), true, snapshot, 1,
							  &key);
	while (HeapTupleIsValid(tuple = systable_getnext(scan)))
	{
		bool isnull;
		RoleRef *grantee = PG_DETOAST_DATUM_PACKED(
			heap_getattr(tuple, Anum_acl_role, RelationGetDescr(rel), &isnull));

		if (strcmp(role_ref_name(grantee), "public") == 0 || has_privs_of_role_ref(role, grantee))
			privileges |= privileges_from_array(DatumGetArrayTypeP(
				heap_getattr(tuple, Anum_acl_privileges, RelationGetDescr(rel), &isnull)));
	}
	systable_endscan(scan);
	UnregisterSnapshot(snapshot);
	table_close(rel, AccessShareLock);
	return privileges;
}

/* Returns the privileges that a role has on all queues without a grant. */
static uint32
get_implicit_privileges(Oid role)
{
	if (superuser_arg(role) || has_privs_of_role(role, ROLE_PG_DATABASE_OWNER) ||
		has_privs_of_role(role, spi_table_owner()))
		return PRIVILEGES_GRANTABLE | PRIVILEGE_OWNER | PRIVILEGE_MONITOR;
	return (has_privs_of_role(role, ROLE_PG_MONITOR) ? PRIVILEGE_MONITOR : 0) |
		   (has_privs_of_role(role, ROLE_PG_READ_ALL_DATA) ? PRIVILEGE_READ : 0);
}

/*
 * Returns the privileges of a role on a queue. queue is NULL if the queue was dropped. The caller
 * has called check_call_allowed() in this transaction.
 */
uint32
privileges_for_role(QueueInfo *queue, Oid role)
{
	PrivilegeCacheKey key;
	PrivilegeCacheEntry *entry;
	uint32 generation;
	uint32 privileges;

	/* The server caches who is a superuser, so this is faster than a search in our cache. */
	if (superuser_arg(role) || queue == NULL)
		return get_implicit_privileges(role);
	memset(&key, 0, sizeof(key));
	key.queue_id = queue->id;
	key.role = role;
	entry = privilege_cache ? hash_search(privilege_cache, &key, HASH_FIND, NULL) : NULL;
	if (entry && entry->queue_generation == queue->generation &&
		entry->roles_generation == roles_generation)
		return entry->privileges;

	init_privilege_cache();
	generation = roles_generation; /* a change from now on makes the entry stale */
	privileges = get_implicit_privileges(role);
	if (has_privs_of_role_ref(role, queue->owner))
		privileges |= PRIVILEGES_GRANTABLE | PRIVILEGE_OWNER | PRIVILEGE_MONITOR;
	if ((privileges & PRIVILEGE_OWNER) == 0)
		privileges |= get_granted_privileges(queue->id, role);
	/* The queue can have the jobs of another one, which had its id in the dump. */
	if (installation_has_multiple_origins())
		privileges &= get_implicit_privileges(role) | PRIVILEGE_ENQUEUE;
	entry = hash_search(privilege_cache, &key, HASH_ENTER, NULL);
	entry->queue_generation = queue->generation;
	entry->roles_generation = generation;
	entry->privileges = privileges;
	return privileges;
}

/* Returns true if the current user has at least one of the given privileges, or owns the queue. */
bool
privileges_held(QueueInfo *queue, uint32 privileges)
{
	return (privileges_for_role(queue, GetUserId()) & (privileges | PRIVILEGE_OWNER)) != 0;
}

/*
 * Returns true if the current user has at least one of the given privileges, or may enqueue to the
 * queue and has enqueued the job itself. enqueued_by is the column of that name, or NULL. queue is
 * NULL if the queue was dropped.
 */
bool
privileges_held_on_job(QueueInfo *queue, uint32 privileges, const RoleRef *enqueued_by)
{
	if (privileges_held(queue, privileges))
		return true;
	return enqueued_by && privileges_held(queue, PRIVILEGE_ENQUEUE) &&
		   has_privs_of_role_ref(GetUserId(), enqueued_by);
}

/*
 * Returns true if the current user manages the queue of a job, or with `own` has enqueued the job.
 * Returns false if the user may not read the job, which then counts as one that does not exist.
 * Otherwise raises 42501.
 */
bool
privileges_may_change_job(QueueInfo *queue, int64 id, const RoleRef *enqueued_by,
						  bool allow_enqueuer)
{
	if (privileges_held_on_job(queue, PRIVILEGE_MANAGE, allow_enqueuer ? enqueued_by : NULL))
		return true;
	if (privileges_held_on_job(queue, PRIVILEGES_TO_READ, enqueued_by))
		ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
						errmsg("permission denied for job " INT64_FORMAT, id),
						errhint("Ask the queue's owner to grant you the \"manage\" privilege with "
								"jobq.grant_queue().")));
	return false;
}

/* Does the same as privileges_held() for the id of a queue, which may have been dropped. */
bool
privileges_held_on_queue_id(int32 queue_id, uint32 privileges)
{
	return superuser() || privileges_held(queue_by_id(queue_id), privileges);
}

/* Returns true if the current user has all privileges on all queues. */
bool
privileges_is_admin(void)
{
	return (get_implicit_privileges(GetUserId()) & PRIVILEGE_OWNER) != 0;
}

/* Returns true if a role has the privilege EXECUTE on a function of jobq. */
bool
privileges_may_call(const char *function_name, Oid role)
{
	CatCList *list;
	Oid schema = get_namespace_oid(JOBQ_SCHEMA, true);
	bool allowed = false;

	list = SearchSysCacheList1(PROCNAMEARGSNSP, CStringGetDatum(function_name));
	for (int i = 0; i < list->n_members && !allowed; i++)
	{
		Form_pg_proc form = (Form_pg_proc) GETSTRUCT(&list->members[i]->tuple);

		allowed = form->pronamespace == schema &&
				  function_aclcheck_compat(form->oid, role) == ACLCHECK_OK;
	}
	ReleaseSysCacheList(list);
	return allowed;
}

/* Returns true if a role may create queues. */
bool
privileges_may_create_queue(Oid role)
{
	return privileges_may_call("create_queue", role);
}

/* Returns the name of a privilege that gives one of the privileges, for messages. */
static const char *
privilege_name(uint32 privileges)
{
	if (privileges & PRIVILEGE_ENQUEUE)
		return "enqueue";
	if (privileges & PRIVILEGE_READ)
		return "read";
	if (privileges & PRIVILEGE_CONSUME)
		return "consume";
	return "manage";
}

/*
 * Returns the queue with this name if the current user has at least one of the given privileges.
 * Otherwise raises 42501, also if there is no such queue. Raises 42704 for a missing queue only if
 * the user may know which queues exist.
 */
QueueInfo *
privileges_require_queue(const text *name, uint32 privileges)
{
	QueueInfo *queue = queue_find(name);
	int length;

	if (queue && privileges_held(queue, privileges))
		return queue;
	/* A user who may create queues could find it out by trying. */
	if (queue == NULL &&
		(get_implicit_privileges(GetUserId()) != 0 || privileges_may_create_queue(GetUserId())))
		(void) queue_by_name(name); /* raises 42704 */
	length = utf8_clip(VARDATA_ANY(name), VARSIZE_ANY_EXHDR(name), JOBQ_MAX_QUEUE_NAME);

	ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
					errmsg("permission denied for queue \"%.*s\"", length, VARDATA_ANY(name)),
					privileges == PRIVILEGE_OWNER
						? errhint("Check the queue name. Only the queue's owner can perform this "
								  "operation.")
						: errhint("Check the queue name, or ask the queue's owner to grant you the "
								  "\"%s\" privilege with jobq.grant_queue().",
								  privilege_name(privileges))));
	return NULL; /* keep compiler quiet */
}

/* Does the same for an argument of an SQL function. Raises 22004 if it is null. */
QueueInfo *
privileges_require_queue_arg(FunctionCallInfo fcinfo, int argno, uint32 privileges)
{
	arg_not_null(fcinfo, argno, "queue");
	return privileges_require_queue(PG_GETARG_TEXT_PP(argno), privileges);
}

/*
 * Raises 42501 unless the current user has one of the privileges on some queue, or may create a
 * queue and so get them. This is for the functions that name no queue.
 */
void
privileges_check_any_queue(const char *function_name, uint32 privileges)
{
	static int32 last_found = 0; /* spares the next call the search */
	int32 *ids;

	if (privileges_is_admin() ||
		(last_found != 0 && privileges_held_on_queue_id(last_found, privileges)) ||
		privileges_may_create_queue(GetUserId()))
		return;
	for (int i = queue_list_ids(CurrentMemoryContext, &ids) - 1; i >= 0; i--)
	{
		CHECK_FOR_INTERRUPTS();
		if (privileges_held_on_queue_id(ids[i], privileges))
		{
			last_found = ids[i];
			return;
		}
	}
	ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
					errmsg("permission denied for function %s", function_name),
					errhint("You need the \"%s\" privilege on at least one queue. A queue's owner "
							"can grant it with jobq.grant_queue().",
							privilege_name(privileges))));
}
