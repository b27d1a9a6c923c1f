/*-------------------------------------------------------------------------
 *
 * key_scope.c
 *		Decides which roles share a once() key or a fence() resource.
 *
 * These names are global. If each role had its own, work would be repeated whenever an application
 * changed its login. But two tenants can pick the same name by accident. So a record stores its
 * first caller, and the queues that this role could consume. Another role may use the record only
 * if it can consume one of them.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/datum.h"
#include "utils/fmgroids.h"
#include "utils/memutils.h"

#include "api/key_scope.h"
#include "cache/installation.h"
#include "cache/privileges.h"
#include "cache/spi.h"

/* The latest result of key_scope_queues(), and the state that it was computed from. */
static struct
{
	Datum queues;
	Oid role;
	uint32 installation_generation;
	uint32 roles_generation;
} cache;

/* Return the current user's name, for a new record's role column. */
Datum
key_scope_role(void)
{
	return CStringGetTextDatum(GetUserNameFromId(GetUserId(), false));
}

/* Return the IDs of the queues that the current user may consume, as an int4multirange. */
static Datum
list_consumable_queues(void)
{
	static SpiStatement to_ranges = {
		.sql = "SELECT coalesce(range_agg(int4range(id, id, '[]')), '{}') FROM unnest($1) id",
		.expected = SPI_OK_SELECT,
		.nargs = 1,
		.argtypes = {INT4ARRAYOID}};
	ArrayBuildState *consumable = initArrayResult(INT4OID, CurrentMemoryContext, false);
	int32 *ids;
	int n = queue_list_ids(CurrentMemoryContext, &ids);
	SpiScope scope;
	Datum value;
	bool isnull;

	for (int i = 0; i < n; i++)
	{
		CHECK_FOR_INTERRUPTS();
		if (privileges_held_on_queue_id(ids[i], PRIVILEGE_CONSUME))
			accumArrayResult(consumable, Int32GetDatum(ids[i]), false, INT4OID,
							 CurrentMemoryContext);
	}
	value = makeArrayResult(consumable, CurrentMemoryContext);
	spi_begin(&scope);
	(void) spi_run(&to_ranges, &value, NULL);
	value = SPI_datumTransfer(spi_value(0, 1, &isnull), false, -1);
	spi_end(&scope);
	return value;
}

/*
 * Like list_consumable_queues(), but cached, and valid only until the next call. Ranges keep a
 * record small even if the role can consume thousands of queues. Must not be called between
 * spi_begin() and spi_end(), which change the current user.
 */
Datum
key_scope_queues(void)
{
	/* Read these first, so that a concurrent change makes the cache stale. */
	uint32 generation = installation_generation;
	uint32 roles_generation = privileges_roles_generation();

	if (cache.role != GetUserId() || cache.installation_generation != generation ||
		cache.roles_generation != roles_generation)
	{
		Datum queues = list_consumable_queues();
		MemoryContext oldcontext = MemoryContextSwitchTo(CacheMemoryContext);

		queues = datumCopy(queues, false, -1);
		MemoryContextSwitchTo(oldcontext);
		if (OidIsValid(cache.role))
			pfree(DatumGetPointer(cache.queues));
		cache.queues = queues;
		cache.role = GetUserId();
		cache.installation_generation = generation;
		cache.roles_generation = roles_generation;
	}
	return cache.queues;
}

/*
 * Raise 42501 unless the current user may use a record with this role and these queues. If role is
 * NULL, the record predates those columns, and anyone may. kind and key are for the message.
 */
void
key_scope_check(const char *kind, const text *key, const RoleRef *role, Datum queues)
{
	if (role == NULL || role_ref_oid(role) == GetUserId() || privileges_is_admin() ||
		(queues != 0 && DatumGetBool(OidFunctionCall2(F_MULTIRANGE_OVERLAPS_MULTIRANGE, queues,
													  key_scope_queues()))))
		return;
	ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
					errmsg("%s \"%s\" is in use by the workers of other queues", kind,
						   text_to_cstring(key)),
					errhint("All roles in a database share these names. Add a prefix, such as your "
							"application's or queue's name.")));
}
