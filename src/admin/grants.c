/*-------------------------------------------------------------------------
 *
 * grants.c
 *		grant_queue and revoke_queue, and row visibility in the views.
 *
 * Grants are stored in jobq_internal.queue_acl, one row per queue and role (see role_ref.h for how
 * roles are stored). The grantee also gets USAGE on the schema (see schema_usage.c).
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "utils/acl.h"
#include "utils/array.h"
#include "utils/builtins.h"

#include "admin/queues.h"
#include "admin/schema_usage.h"
#include "base/args.h"
#include "cache/installation.h"
#include "cache/privileges.h"
#include "cache/spi.h"
#include "transaction/xact.h"

PG_FUNCTION_INFO_V1(jobq_grant_queue);
PG_FUNCTION_INFO_V1(jobq_revoke_queue);
PG_FUNCTION_INFO_V1(jobq_may_read);
PG_FUNCTION_INFO_V1(jobq_may_see);

/* The arguments of grant_queue and revoke_queue. */
typedef struct GrantArgs
{
	QueueInfo *queue;
	char *role_name; /* role name, or "public" */
	Oid role_oid;    /* InvalidOid for "public" or a nonexistent role */
	bool role_exists;
	Datum privilege_names; /* text array, as passed by the caller */
	uint32 privileges;     /* bitmask of PRIVILEGE_* flags */
} GrantArgs;

/* Resolve the role argument, which is a role name, public, current_user or session_user. */
static void
resolve_role(const text *name, GrantArgs *args)
{
	args->role_name = text_to_cstring(name);
	if (strcmp(args->role_name, "current_user") == 0)
		args->role_name = GetUserNameFromId(GetUserId(), false);
	else if (strcmp(args->role_name, "session_user") == 0)
		args->role_name = GetUserNameFromId(GetSessionUserId(), false);
	args->role_oid = InvalidOid;
	args->role_exists = strcmp(args->role_name, "public") == 0;
	if (args->role_exists)
		return;
	args->role_oid = get_role_oid(args->role_name, true);
	args->role_exists = OidIsValid(args->role_oid);
}

/*
 * Parse the privileges argument. Raises 22004 for a null element, and 22023 for an empty array or
 * an unrecognized privilege.
 */
static void
parse_privileges(ArrayType *array, GrantArgs *args)
{
	Datum *elements;
	bool *nulls;
	int n;

	deconstruct_array(array, TEXTOID, -1, false, TYPALIGN_INT, &elements, &nulls, &n);
	if (n == 0)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("privileges must not be empty"),
				 errhint("Specify one or more of \"enqueue\", \"consume\", \"manage\", and "
						 "\"read\".")));
	args->privileges = 0;
	for (int i = 0; i < n; i++)
	{
		char *name;
		uint32 privilege;

		if (nulls[i])
			ereport(ERROR, (errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED),
							errmsg("privileges must not contain nulls")));
		name = TextDatumGetCString(elements[i]);
		privilege = privileges_from_name(name);
		if (privilege == 0)
			ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
							errmsg("unrecognized privilege \"%s\"", name),
							errhint("Valid privileges are \"enqueue\", \"consume\", \"manage\", "
									"and \"read\".")));
		args->privileges |= privilege;
	}
	args->privilege_names = PointerGetDatum(array);
}

static void
report_missing_role(const char *role)
{
	ereport(ERROR, (errcode(ERRCODE_UNDEFINED_OBJECT), errmsg("role \"%s\" does not exist", role),
					errhint("Specify a role name, \"public\", current_user, or session_user. Role "
							"names are case-sensitive.")));
}

/*
 * Parse the arguments and check that the current user owns the queue. Also acquires the grants lock
 * and the queue name lock, which block concurrent changes until the end of the transaction.
 */
static void
begin_grant_or_revoke(FunctionCallInfo fcinfo, const char *function_name, GrantArgs *args)
{
	DbSlot *db = check_call_allowed(function_name, CALL_WRITES);

	arg_not_null(fcinfo, 1, "role");
	arg_not_null(fcinfo, 2, "privileges");
	(void) privileges_require_queue_arg(fcinfo, 0, PRIVILEGE_OWNER);
	parse_privileges(PG_GETARG_ARRAYTYPE_P(2), args);
	xact_call_begin(db);
	queue_lock_name_and_grants(PG_GETARG_TEXT_PP(0));
	args->queue = privileges_require_queue_arg(fcinfo, 0, PRIVILEGE_OWNER);
	resolve_role(PG_GETARG_TEXT_PP(1), args);
}

/*
 * grant_queue(queue, role, privileges): grant a role privileges on a queue. role is a role name,
 * public, current_user or session_user. The caller must own the queue.
 *
 * Errors: 42501 or 42704 for the queue; 42704 for an unknown role; 22023 for an unknown privilege;
 * 22004 for a null argument.
 */
Datum
jobq_grant_queue(PG_FUNCTION_ARGS)
{
	static SpiStatement upsert = {
		.sql = "INSERT INTO jobq_internal.queue_acl AS a (queue_id, role, privileges, grantor)"
			   " SELECT $1, $2, array_agg(p ORDER BY n), $4"
			   " FROM unnest('{enqueue,consume,manage,read}'::text[]) WITH ORDINALITY u (p, n)"
			   " WHERE p = ANY ($3)"
			   " ON CONFLICT (queue_id, role) DO UPDATE SET grantor = excluded.grantor,"
			   " privileges = ARRAY(SELECT p"
			   " FROM unnest('{enqueue,consume,manage,read}'::text[]) WITH ORDINALITY u (p, n)"
			   " WHERE p = ANY (a.privileges || excluded.privileges) ORDER BY n)",
		.expected = SPI_OK_INSERT,
		.nargs = 4,
		.argtypes = {INT4OID, TEXTOID, TEXTARRAYOID, TEXTOID}};
	GrantArgs args;
	Datum values[4];
	SpiScope scope;

	begin_grant_or_revoke(fcinfo, "grant_queue", &args);
	privileges_require_command_role(args.queue, "grant privileges on it");
	if (!args.role_exists)
		report_missing_role(args.role_name);
	if (args.queue->commands && (args.privileges & (PRIVILEGE_ENQUEUE | PRIVILEGE_CONSUME)))
		ereport(WARNING, (errmsg("a grant cannot allow a role to enqueue or consume SQL commands"),
						  errhint("To let a role start a schedule's command with "
								  "jobq.run_schedule(), grant it \"manage\".")));
	values[0] = Int32GetDatum(args.queue->id);
	values[1] = CStringGetTextDatum(args.role_name);
	values[2] = args.privilege_names;
	values[3] = CStringGetTextDatum(GetUserNameFromId(GetUserId(), false));
	spi_begin(&scope);
	(void) spi_run(&upsert, values, NULL);
	schema_usage_grant(args.role_name);
	spi_end(&scope);
	xact_call_end(false);
	PG_RETURN_VOID();
}

/*
 * Emit a notice if any of the queue's handlers run as this role, since revoking its privileges does
 * not stop them. Requires spi_begin().
 */
static void
report_remaining_handlers(const GrantArgs *args, Datum *values)
{
	static SpiStatement count_query = {
		.sql = "SELECT count(*) FROM jobq_internal.handler WHERE queue_id = $1 AND role = $2",
		.expected = SPI_OK_SELECT,
		.nargs = 2,
		.argtypes = {INT4OID, TEXTOID}};
	bool isnull;
	int64 n;

	(void) spi_run(&count_query, values, NULL);
	n = DatumGetInt64(spi_value(0, 1, &isnull));
	if (n > 0)
		ereport(NOTICE, (errmsg("queue \"%s\" still has handlers that run as role \"%s\" "
								"(" INT64_FORMAT " in total)",
								args->queue->name, args->role_name, n),
						 errhint("Remove them with jobq.drop_handler().")));
}

/*
 * Emit a notice if the role owns schedules that can no longer enqueue to the queue. (The owner's
 * privileges are checked every time a schedule fires.) Requires spi_begin().
 */
static void
report_affected_schedules(const GrantArgs *args, Datum *values)
{
	static SpiStatement count_query = {
		.sql = "SELECT count(*) FROM jobq_internal.schedule"
			   " WHERE queue_id = $1 AND owner = $2 AND enabled AND NOT finished",
		.force_index_scan = true,
		.expected = SPI_OK_SELECT,
		.nargs = 2,
		.argtypes = {INT4OID, TEXTOID}};
	bool isnull;
	int64 n;

	if (!OidIsValid(args->role_oid) ||
		(privileges_for_role(queue_by_id(args->queue->id), args->role_oid) &
		 PRIVILEGES_TO_SCHEDULE) != 0)
		return;
	(void) spi_run(&count_query, values, NULL);
	n = DatumGetInt64(spi_value(0, 1, &isnull));
	if (n > 0)
		ereport(NOTICE, (errmsg("queue \"%s\" has schedules owned by role \"%s\" that can no "
								"longer enqueue jobs (" INT64_FORMAT " in total)",
								args->queue->name, args->role_name, n),
						 errhint("Recreate the schedules as another role with jobq.schedule(), or "
								 "remove them with jobq.unschedule().")));
}

/*
 * revoke_queue(queue, role, privileges): revoke a role's privileges on a queue. Revoking a
 * privilege that was never granted is not an error. A dropped role's grants can be revoked using
 * the name shown in the jobq.grants view.
 *
 * Errors: same as grant_queue().
 */
Datum
jobq_revoke_queue(PG_FUNCTION_ARGS)
{
	static SpiStatement remove_privileges = {
		.sql = "UPDATE jobq_internal.queue_acl SET privileges = ARRAY(SELECT p"
			   " FROM unnest(privileges) WITH ORDINALITY u (p, n) WHERE p <> ALL ($3) ORDER BY n)"
			   " WHERE queue_id = $1 AND role = $2",
		.expected = SPI_OK_UPDATE,
		.nargs = 3,
		.argtypes = {INT4OID, TEXTOID, TEXTARRAYOID}};
	static SpiStatement delete_empty_acl = {
		.sql = "DELETE FROM jobq_internal.queue_acl WHERE queue_id = $1 AND role = $2"
			   " AND privileges = '{}'",
		.expected = SPI_OK_DELETE,
		.nargs = 2,
		.argtypes = {INT4OID, TEXTOID}};
	GrantArgs args;
	Datum values[3];
	SpiScope scope;

	begin_grant_or_revoke(fcinfo, "revoke_queue", &args);
	values[0] = Int32GetDatum(args.queue->id);
	values[1] = CStringGetTextDatum(args.role_name);
	values[2] = args.privilege_names;
	spi_begin(&scope);
	if (spi_run(&remove_privileges, values, NULL) == 0 && !args.role_exists)
		report_missing_role(args.role_name);
	(void) spi_run(&delete_empty_acl, values, NULL);
	if (args.privileges & PRIVILEGE_MANAGE)
		report_remaining_handlers(&args, values);
	report_affected_schedules(&args, values);
	schema_usage_revoke(args.role_name, 0);
	spi_end(&scope);
	if (OidIsValid(args.role_oid) && !superuser_arg(args.role_oid) &&
		(privileges_for_role(queue_by_id(args.queue->id), args.role_oid) & args.privileges) != 0)
		ereport(WARNING, (errmsg("role \"%s\" still has some of the revoked privileges on queue "
								 "\"%s\"",
								 args.role_name, args.queue->name),
						  errhint("The privileges come from ownership, membership in another role, "
								  "or a grant to public. See the jobq.grants view.")));
	xact_call_end(false);
	PG_RETURN_VOID();
}

/* Caches the last result of may_read() or may_see() across rows within a statement. */
typedef struct PrivilegeCheckMemo
{
	int32 queue_id;
	bool allowed;
} PrivilegeCheckMemo;

/*
 * Return true if the current user has any of the given privileges on a queue. The first SQL
 * argument is the queue ID, or NULL for a dropped queue.
 */
static bool
has_queue_privilege_cached(FunctionCallInfo fcinfo, const char *function_name, uint32 privileges)
{
	PrivilegeCheckMemo *memo = fcinfo->flinfo->fn_extra;
	int32 id = PG_ARGISNULL(0) ? 0 : PG_GETARG_INT32(0);

	if (memo && memo->queue_id == id)
		return memo->allowed;
	(void) check_call_allowed(function_name, CALL_READS);
	if (memo == NULL)
		memo = fcinfo->flinfo->fn_extra =
			MemoryContextAlloc(fcinfo->flinfo->fn_mcxt, sizeof(PrivilegeCheckMemo));
	memo->allowed =
		id == 0 ? privileges_held(NULL, privileges) : privileges_held_on_queue_id(id, privileges);
	memo->queue_id = id;
	return memo->allowed;
}

/*
 * may_read(queue_id, enqueued_by): return true if the current user can read the queue's jobs. If
 * enqueued_by is given, the check applies to jobs enqueued by that role. Used by the views.
 */
Datum
jobq_may_read(PG_FUNCTION_ARGS)
{
	if (has_queue_privilege_cached(fcinfo, "may_read", PRIVILEGES_TO_READ))
		PG_RETURN_BOOL(true);
	PG_RETURN_BOOL(
		!PG_ARGISNULL(0) && !PG_ARGISNULL(1) &&
		privileges_held_on_job(queue_by_id(PG_GETARG_INT32(0)), 0, PG_GETARG_TEXT_PP(1)));
}

/* may_see(queue_id): return true if the queue is visible to the current user. Used by the views. */
Datum
jobq_may_see(PG_FUNCTION_ARGS)
{
	PG_RETURN_BOOL(has_queue_privilege_cached(fcinfo, "may_see", PRIVILEGES_TO_LIST));
}

/*
 * queue_privileges(queue_id): return the current user's privileges on a queue, as an array
 * containing any of enqueue, consume, manage, read and own. Used by the jobq.queues view.
 */
PG_FUNCTION_INFO_V1(jobq_queue_privileges);
Datum
jobq_queue_privileges(PG_FUNCTION_ARGS)
{
	static const struct
	{
		uint32 privilege;
		const char *name;
	} names[] = {{PRIVILEGE_ENQUEUE, "enqueue"},
				 {PRIVILEGE_CONSUME, "consume"},
				 {PRIVILEGE_MANAGE, "manage"},
				 {PRIVILEGE_READ, "read"},
				 {PRIVILEGE_OWNER, "own"}};
	Datum elems[lengthof(names)];
	uint32 privileges;
	int n = 0;

	(void) check_call_allowed("queue_privileges", CALL_READS);
	if (PG_ARGISNULL(0))
		PG_RETURN_NULL();
	privileges = privileges_for_role(queue_by_id(PG_GETARG_INT32(0)), GetUserId());
	for (int i = 0; i < lengthof(names); i++)
		if (privileges & names[i].privilege)
			elems[n++] = CStringGetTextDatum(names[i].name);
	PG_RETURN_ARRAYTYPE_P(construct_array(elems, n, TEXTOID, -1, false, TYPALIGN_INT));
}
