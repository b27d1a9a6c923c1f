/*-------------------------------------------------------------------------
 *
 * fence.c
 *		jobq.fence(): rejects a fencing token if the resource has already seen a higher one.
 *
 * Calls for the same resource are serialized by a row lock that is held until commit. If the
 * resource's first caller passes the current token again, no new row version is created.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_type.h"
#include "utils/builtins.h"

#include "api/key_scope.h"
#include "base/args.h"
#include "base/errcodes.h"
#include "base/limits.h"
#include "cache/installation.h"
#include "cache/privileges.h"
#include "cache/spi.h"

/*
 * fence(resource, token): record the token, unless the resource has already seen a higher one.
 *
 * Errors: JQ001 if the token is stale; 22004 or 22023 for an invalid argument; 42501 unless the
 * user has the consume privilege on some queue, or if the resource belongs to other queues' workers
 * (see key_scope.c).
 */
PG_FUNCTION_INFO_V1(jobq_fence);
Datum
jobq_fence(PG_FUNCTION_ARGS)
{
	static SpiStatement upsert = {
		.sql = "INSERT INTO jobq_internal.resource_fence AS f (resource, token, at, role, queues)"
			   " VALUES ($1, $2, clock_timestamp(), $3, $4) ON CONFLICT (resource) DO UPDATE"
			   " SET token = greatest(f.token, $2), at = excluded.at,"
			   " role = coalesce(f.role, excluded.role), queues = coalesce(f.queues, $4)"
			   " WHERE f.token <> $2 OR f.role::text IS DISTINCT FROM $3"
			   " RETURNING f.token, f.role, f.queues",
		.expected = SPI_OK_INSERT_RETURNING,
		.nargs = 4,
		.argtypes = {TEXTOID, INT8OID, TEXTOID, INT4MULTIRANGEOID}};
	Datum values[4];
	Datum role = 0;
	Datum queues = 0;
	SpiScope scope;
	int64 token;
	int64 highest;
	bool isnull;

	(void) check_call_allowed("fence", CALL_WRITES);
	privileges_check_any_queue("fence", PRIVILEGE_CONSUME);
	arg_not_null(fcinfo, 0, "resource");
	highest = token = arg_int64(fcinfo, 1, "token");
	values[0] = PointerGetDatum(arg_text(fcinfo, 0, "resource", JOBQ_MAX_NAME));
	values[1] = Int64GetDatum(token);
	values[2] = key_scope_role();
	values[3] = key_scope_queues();
	spi_begin(&scope);
	if (spi_run(&upsert, values, NULL) > 0)
	{
		highest = spi_int64(0, 1);
		role = SPI_datumTransfer(spi_value(0, 2, &isnull), false, -1);
		queues = SPI_datumTransfer(spi_value(0, 3, &isnull), false, -1);
	}
	spi_end(&scope);
	key_scope_check("resource", DatumGetTextPP(values[0]), (RoleRef *) DatumGetPointer(role),
					queues);
	if (highest > token)
		ereport(ERROR, (errcode(ERRCODE_JOBQ_LEASE_LOST),
						errmsg("token " INT64_FORMAT " for resource \"%s\" is stale: the current "
							   "token is " INT64_FORMAT,
							   token, TextDatumGetCString(values[0]), highest),
						errhint("Another worker has taken over. Stop processing the job and "
								"discard its changes.")));
	PG_RETURN_VOID();
}
