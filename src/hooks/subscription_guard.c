/*-------------------------------------------------------------------------
 *
 * subscription_guard.c
 *		Restrict which tables and sequences a subscription can write to.
 *
 * Replicated rows don't fire statement-level triggers, so they bypass write_guard.c. A subscription
 * only applies changes to tables that were in the publication when the subscription was created or
 * last refreshed, so it is enough to check whenever the subscription changes.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/genam.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/namespace.h"
#include "catalog/pg_subscription.h"
#include "catalog/pg_subscription_rel.h"
#include "miscadmin.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/syscache.h"

#include "base/compat.h"
#include "base/names.h"
#include "cache/extension_members.h"
#include "cache/installation.h"
#include "hooks/subscription_guard.h"

/* Return true if this pg_subscription tuple lists the jobq_outbox publication. */
static bool
subscribes_to_outbox(HeapTuple row)
{
	bool isnull;
	Datum names =
		SysCacheGetAttr(SUBSCRIPTIONOID, row, Anum_pg_subscription_subpublications, &isnull);
	ArrayIterator iterator = array_create_iterator(DatumGetArrayTypeP(names), 0, NULL);
	Datum name;

	while (array_iterate(iterator, &name, &isnull))
		if (strcmp(TextDatumGetCString(name), "jobq_outbox") == 0)
			return true;
	return false;
}

static void
check_subscribed_table(HeapTuple row, Oid table)
{
	if (subscribes_to_outbox(row) && strcmp(qualified_relation_name(table), "jobq.outbox") != 0)
		ereport(ERROR,
				(errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
				 errmsg("publication \"jobq_outbox\" contains tables other than jobq.outbox"),
				 errdetail("The publisher would be able to write to %s.",
						   qualified_relation_name(table)),
				 errhint("Run ALTER PUBLICATION jobq_outbox SET TABLE jobq.outbox on the "
						 "publisher.")));
	if (!superuser_arg(((Form_pg_subscription) GETSTRUCT(row))->subowner) &&
		extension_has_member(RelationRelationId, table))
		ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
						errmsg("permission denied to subscribe to jobq tables"),
						errhint("A subscription that includes jobq tables must be owned by a "
								"superuser.")));
}

/* Return true if this is one of the tables or sequences that hold jobq's state. */
static bool
is_internal_relation(Oid relid)
{
	return get_rel_namespace(relid) == get_namespace_oid(JOBQ_INTERNAL_SCHEMA, true);
}

/*
 * Check a subscription that includes jobq's sequences but none of its tables. That is harmless if
 * another subscription brings the tables. Otherwise, it would rewind the IDs of our own jobs.
 *
 * CREATE SUBSCRIPTION has created its slot by now, and a rollback doesn't drop it.
 */
static void
check_sequences_only(HeapTuple row)
{
	if (!installation_is_subscriber())
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("cannot subscribe to jobq's sequences without its tables"),
				 errdetail("Subscription \"%s\" would overwrite the sequences that this database "
						   "uses for its own job IDs and fencing tokens.",
						   NameStr(((Form_pg_subscription) GETSTRUCT(row))->subname)),
				 errhint("Use publications without ALL SEQUENCES, or to migrate jobq, subscribe to "
						 "its tables too. If a failed CREATE SUBSCRIPTION has left a replication "
						 "slot on the publisher, drop that slot.")));
}

/*
 * Check a newly created or altered subscription. Raises 42501 if an outbox subscription includes
 * any table other than jobq.outbox, or if a subscription owned by a non-superuser includes a jobq
 * table. Raises 55000 if it would overwrite the sequences of an independent jobq. Reads the latest
 * catalog state, regardless of the transaction's snapshot.
 */
void
subscription_guard_check(Oid subscription)
{
	HeapTuple row;
	HeapTuple tuple;
	Relation rel;
	SysScanDesc scan;
	bool has_sequences = false;
	bool has_tables = false;

	if (!OidIsValid(extension_oid_if_installed()))
		return;
	CommandCounterIncrement();
	row = SearchSysCacheCopy1(SUBSCRIPTIONOID, ObjectIdGetDatum(subscription));
	if (!HeapTupleIsValid(row))
		elog(ERROR, "cache lookup failed for subscription %u", subscription);
	rel = table_open(SubscriptionRelRelationId, AccessShareLock);
	scan = systable_beginscan(rel, InvalidOid, false, NULL, 0, NULL);
	while (HeapTupleIsValid(tuple = systable_getnext(scan)))
	{
		Form_pg_subscription_rel table = (Form_pg_subscription_rel) GETSTRUCT(tuple);

		if (table->srsubid != subscription)
			continue;
		check_subscribed_table(row, table->srrelid);
		if (!is_internal_relation(table->srrelid))
			continue;
		if (get_rel_relkind(table->srrelid) == RELKIND_SEQUENCE)
			has_sequences = true;
		else
			has_tables = true;
	}
	systable_endscan(scan);
	table_close(rel, AccessShareLock);
	if (has_sequences && !has_tables)
		check_sequences_only(row);
}
