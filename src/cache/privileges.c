/*-------------------------------------------------------------------------
 *
 * privileges.c
 *		Check and cache queue privileges.
 *
 * Any role can execute the functions that operate on queues, so the checks in this file are the
 * only thing that isolates roles from each other. Every function must check privileges before it
 * locks or modifies anything.
 *
 * Each session caches privileges by role and queue. An entry is recomputed after any change to a
 * role or role membership, or to the queue's settings or grants. Triggers on the queue and
 * queue_acl tables broadcast those changes to all sessions.
 *
 * A user with no privileges on a queue must not be able to tell whether it exists, so we raise the
 * same error either way. Likewise, the queue's jobs are treated as nonexistent.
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

/* Maximum number of (role, queue) pairs cached per session. */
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

/* A role's cached privileges on one queue. */
typedef struct PrivilegeCacheEntry
{
	PrivilegeCacheKey key;   /* hash key */
	uint32 queue_generation; /* QueueInfo.generation when the entry was computed */
	uint32 roles_generation; /* roles_generation when the entry was computed */
	uint32 privileges;
} PrivilegeCacheEntry;

static HTAB *privilege_cache = NULL;
static uint32 roles_generation = 0;

/* Syscache callback for changes to roles, role memberships and database ownership. */
static void
role_syscache_callback(Datum arg, int cacheid, uint32 hashvalue)
{
	roles_generation++;
}

/* Return a number that is incremented on every change to a role or role membership. */
uint32
privileges_roles_generation(void)
{
	static bool registered = false;

	if (!registered)
	{
		CacheRegisterSyscacheCallback(AUTHMEMROLEMEM, role_syscache_callback, (Datum) 0);
		CacheRegisterSyscacheCallback(AUTHOID, role_syscache_callback, (Datum) 0);
		CacheRegisterSyscacheCallback(DATABASEOID, role_syscache_callback, (Datum) 0);
		registered = true;
	}
	return roles_generation;
}

/* Create the cache on first use, or reset it if it is full. */
static void
init_privilege_cache(void)
{
	HASHCTL info = {.keysize = sizeof(PrivilegeCacheKey),
					.entrysize = sizeof(PrivilegeCacheEntry),
					.hcxt = CacheMemoryContext};

	if (privilege_cache && hash_get_num_entries(privilege_cache) < MAX_CACHE_ENTRIES)
		return;
	if (privilege_cache)
		hash_destroy(privilege_cache);
	privilege_cache = NULL;
	privilege_cache =
		hash_create("jobq privileges", 64, &info, HASH_ELEM | HASH_BLOBS | HASH_CONTEXT);
}

/* Like has_privs_of_role(), but takes a RoleRef. Returns false if that role was dropped. */
static bool
has_privs_of_role_ref(Oid role, const RoleRef *other)
{
	Oid oid = role_ref_oid(other);

	return OidIsValid(oid) && has_privs_of_role(role, oid);
}

/* Convert a privilege name such as "enqueue" to its bit. Returns 0 if the name is unrecognized. */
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

/* Convert an array of privilege names from jobq_internal.queue_acl to a bitmask. */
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

/* Return the queue privileges granted to a role directly, through membership, or via PUBLIC. */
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

/* Return the privileges that a role implicitly has on every queue. */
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
 * Remove the privileges that a command queue withholds, whatever their source. Nobody may consume
 * it, or a job could complete without running. Only members of its role may enqueue, because a
 * payload steers SQL that runs as that role.
 */
static uint32
restrict_for_commands(const QueueInfo *queue, Oid role, uint32 privileges)
{
	if (privileges & PRIVILEGE_CONSUME)
		privileges = (privileges & ~PRIVILEGE_CONSUME) | PRIVILEGE_READ;
	if (!member_can_set_role_compat(role, role_ref_oid(queue->owner)))
		privileges &= ~PRIVILEGE_ENQUEUE;
	return privileges;
}

/*
 * Return a role's privileges on a queue. Pass NULL for a queue that has been dropped. The caller
 * must have called check_call_allowed() in this transaction.
 */
uint32
privileges_for_role(QueueInfo *queue, Oid role)
{
	PrivilegeCacheKey key;
	PrivilegeCacheEntry *entry;
	uint32 generation;
	uint32 privileges;

	/* Fast path: superuser_arg() has its own cache, which is cheaper than our hash lookup. */
	if (queue == NULL || (superuser_arg(role) && !queue->commands))
		return get_implicit_privileges(role);
	memset(&key, 0, sizeof(key));
	key.queue_id = queue->id;
	key.role = role;
	entry = privilege_cache ? hash_search(privilege_cache, &key, HASH_FIND, NULL) : NULL;
	if (entry && entry->queue_generation == queue->generation &&
		entry->roles_generation == roles_generation)
		return entry->privileges;

	init_privilege_cache();
	/* Read this first, so that a concurrent change makes the entry stale. */
	generation = privileges_roles_generation();
	privileges = get_implicit_privileges(role);
	if (has_privs_of_role_ref(role, queue->owner))
		privileges |= PRIVILEGES_GRANTABLE | PRIVILEGE_OWNER | PRIVILEGE_MONITOR;
	if ((privileges & PRIVILEGE_OWNER) == 0)
		privileges |= get_granted_privileges(queue->id, role);
	/*
	 * After a restore into a database that already had queues, this queue may contain jobs from a
	 * different queue that had the same ID in the dump. Don't expose them.
	 */
	if (installation_has_multiple_origins())
		privileges &= get_implicit_privileges(role) | PRIVILEGE_ENQUEUE;
	if (queue->commands)
		privileges = restrict_for_commands(queue, role, privileges);
	entry = hash_search(privilege_cache, &key, HASH_ENTER, NULL);
	entry->queue_generation = queue->generation;
	entry->roles_generation = generation;
	entry->privileges = privileges;
	return privileges;
}

/* Return true if the current user has any of the given privileges on the queue. */
bool
privileges_held(QueueInfo *queue, uint32 privileges)
{
	return (privileges_for_role(queue, GetUserId()) & privileges) != 0;
}

/*
 * Like privileges_held(), but also returns true if the current user enqueued the job and still has
 * the enqueue privilege. enqueued_by is the job's enqueued_by column, or NULL. Pass a NULL queue if
 * it has been dropped.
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
 * Check whether the current user can modify a job. Returns true if the user has the manage
 * privilege on the queue, or if allow_enqueuer is set and the user enqueued the job. Returns false
 * if the user has no privilege on the queue, in which case the caller should treat the job as
 * nonexistent. Otherwise raises 42501.
 */
bool
privileges_may_change_job(QueueInfo *queue, int64 id, const RoleRef *enqueued_by,
						  bool allow_enqueuer)
{
	if (privileges_held_on_job(queue, PRIVILEGE_MANAGE, allow_enqueuer ? enqueued_by : NULL))
		return true;
	if (privileges_held(queue, PRIVILEGES_GRANTABLE))
		ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
						errmsg("permission denied for job " INT64_FORMAT, id),
						errhint("Ask the queue's owner to grant you the \"manage\" privilege with "
								"jobq.grant_queue().")));
	return false;
}

/* Like privileges_held(), but takes a queue ID. The queue may have been dropped. */
bool
privileges_held_on_queue_id(int32 queue_id, uint32 privileges)
{
	return superuser() || privileges_held(queue_by_id(queue_id), privileges);
}

/* Return true if the current user has all privileges on all queues. */
bool
privileges_is_admin(void)
{
	return (get_implicit_privileges(GetUserId()) & PRIVILEGE_OWNER) != 0;
}

/* Return true if the role has EXECUTE privilege on the named jobq function. */
bool
privileges_may_call_function(const char *function_name, Oid role)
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

/* Return true if the role is allowed to create queues. */
bool
privileges_may_create_queue(Oid role)
{
	return privileges_may_call_function("create_queue", role);
}

/*
 * If the queue runs SQL commands, raise 42501 unless the current user is a member of their role.
 * action completes the sentence "Only members of the role can ...".
 */
void
privileges_require_command_role(QueueInfo *queue, const char *action)
{
	if (queue && queue->commands && !privileges_held(queue, PRIVILEGE_ENQUEUE))
		ereport(ERROR,
				(errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
				 errmsg("permission denied for queue \"%s\"", queue->name),
				 errdetail("Its SQL commands run as role \"%s\".", role_ref_name(queue->owner)),
				 errhint("Only members of that role can %s.", action)));
}

/* Pick one privilege from the bitmask to suggest in an error hint, and return its name. */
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
 * Look up a queue by name, and raise 42501 unless the current user has at least one of the given
 * privileges on it. A missing queue raises 42704 if the user is allowed to know which queues exist,
 * and 42501 otherwise.
 */
QueueInfo *
privileges_require_queue(const text *name, uint32 privileges)
{
	QueueInfo *queue = queue_find(name);
	int length;

	if (queue && privileges_held(queue, privileges))
		return queue;
	if (queue && privileges == PRIVILEGE_CONSUME && privileges_held(queue, PRIVILEGES_TO_LIST))
		queue_reject_commands(queue, "consume");
	if (queue && privileges == PRIVILEGE_ENQUEUE && privileges_held(queue, PRIVILEGES_TO_LIST))
		privileges_require_command_role(queue, "add jobs");
	/*
	 * Users who can create queues may be told that the queue doesn't exist, since they could find
	 * that out anyway by trying to create it.
	 */
	if (queue == NULL &&
		(get_implicit_privileges(GetUserId()) != 0 || privileges_may_create_queue(GetUserId())))
		(void) queue_by_name(name); /* raises 42704 */
	length = utf8_clip(VARDATA_ANY(name), VARSIZE_ANY_EXHDR(name), JOBQ_MAX_QUEUE_NAME);

	ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
					errmsg("permission denied for queue \"%.*s\"", length, VARDATA_ANY(name)),
					privileges == PRIVILEGE_OWNER
						? errhint("Check the queue name. Only the queue's owner can perform this "
								  "operation.")
						: errhint("Check that the queue exists, and ask its owner to grant you the "
								  "\"%s\" privilege with jobq.grant_queue().",
								  privilege_name(privileges))));
	return NULL; /* keep compiler quiet */
}

/*
 * Like privileges_require_queue(), but takes the queue name from a function argument. Raises 22004
 * if the argument is null.
 */
QueueInfo *
privileges_require_queue_arg(FunctionCallInfo fcinfo, int argno, uint32 privileges)
{
	arg_not_null(fcinfo, argno, "queue");
	return privileges_require_queue(PG_GETARG_TEXT_PP(argno), privileges);
}

/*
 * Raise 42501 unless the current user has one of the given privileges on at least one queue, or
 * could obtain them by creating a queue. This is for functions that take no queue argument.
 */
void
privileges_check_any_queue(const char *function_name, uint32 privileges)
{
	static int32 last_found = 0; /* queue that matched last time, which we try first */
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
