/*-------------------------------------------------------------------------
 *
 * extension_members.c
 *		Look up the extension's member objects and their owners.
 *
 * Membership is determined from pg_depend rather than by name, so these functions work for every
 * object type and for every schema that the extension creates.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/table.h"
#include "catalog/dependency.h"
#include "catalog/pg_authid.h"
#include "catalog/pg_depend.h"
#include "commands/extension.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"

#include "base/compat.h"
#include "cache/extension_members.h"

/*
 * Return the extension's OID, or InvalidOid if it is not installed or if an extension script or
 * pg_upgrade is still creating its members.
 */
Oid
extension_oid_if_installed(void)
{
	Oid extension = IsBinaryUpgrade ? InvalidOid : get_extension_oid("jobq", true);

	return creating_extension && CurrentExtensionObject == extension ? InvalidOid : extension;
}

/* Return true if the extension is fully installed and the object is one of its members. */
bool
extension_has_member(Oid catalog, Oid object)
{
	Oid extension = getExtensionOfObject(catalog, object);

	return OidIsValid(extension) && extension == extension_oid_if_installed();
}

/* Return a relation's schema-qualified name, for use in messages. */
char *
qualified_relation_name(Oid relid)
{
	return psprintf("%s.%s", get_namespace_name(get_rel_namespace(relid)), get_rel_name(relid));
}

/*
 * Return an object's owner, or InvalidOid if it has none. *schema is set to the object's schema, or
 * to InvalidOid if the object has no schema or no owner.
 *
 * We scan with SnapshotSelf, so that object access hooks can see the current command's changes.
 */
Oid
get_object_owner(Oid catalog, Oid object, Oid *schema)
{
	Oid owner = InvalidOid;
	Relation rel;
	ScanKeyData key;
	SysScanDesc scan;
	HeapTuple tuple;

	*schema = InvalidOid;
	if (!is_objectclass_supported(catalog) || get_object_attnum_owner(catalog) == InvalidAttrNumber)
		return InvalidOid;
	rel = table_open(catalog, AccessShareLock);
	ScanKeyInit(&key, get_object_attnum_oid(catalog), BTEqualStrategyNumber, F_OIDEQ,
				ObjectIdGetDatum(object));
	scan = systable_beginscan(rel, get_object_oid_index(catalog), true, SnapshotSelf, 1, &key);
	if (HeapTupleIsValid(tuple = systable_getnext(scan)))
	{
		TupleDesc desc = RelationGetDescr(rel);
		AttrNumber schema_column = get_object_attnum_namespace(catalog);
		bool isnull;

		owner =
			DatumGetObjectId(heap_getattr(tuple, get_object_attnum_owner(catalog), desc, &isnull));
		if (schema_column != InvalidAttrNumber)
			*schema = DatumGetObjectId(heap_getattr(tuple, schema_column, desc, &isnull));
	}
	systable_endscan(scan);
	table_close(rel, AccessShareLock);
	return owner;
}

/*
 * Search for an extension member that is owned by a non-superuser. If there is one, store its
 * address in *member and return its owner. Otherwise return InvalidOid, and set *only_bootstrap to
 * whether the bootstrap superuser owns all members.
 */
Oid
extension_nonsuperuser_owner(Oid extension, ObjectAddress *member, bool *only_bootstrap)
{
	Relation rel = table_open(DependRelationId, AccessShareLock);
	Oid owner = InvalidOid;
	ScanKeyData keys[2];
	SysScanDesc scan;
	HeapTuple tuple;

	*only_bootstrap = true;
	ScanKeyInit(&keys[0], Anum_pg_depend_refclassid, BTEqualStrategyNumber, F_OIDEQ,
				ObjectIdGetDatum(ExtensionRelationId));
	ScanKeyInit(&keys[1], Anum_pg_depend_refobjid, BTEqualStrategyNumber, F_OIDEQ,
				ObjectIdGetDatum(extension));
	scan = systable_beginscan(rel, DependReferenceIndexId, true, NULL, 2, keys);
	while (!OidIsValid(owner) && HeapTupleIsValid(tuple = systable_getnext(scan)))
	{
		Form_pg_depend row = (Form_pg_depend) GETSTRUCT(tuple);
		Oid schema;

		if (row->deptype != DEPENDENCY_EXTENSION)
			continue;
		ObjectAddressSet(*member, row->classid, row->objid);
		owner = get_object_owner(row->classid, row->objid, &schema);
		if (OidIsValid(owner) && owner != BOOTSTRAP_SUPERUSERID)
			*only_bootstrap = false;
		if (superuser_arg(owner))
			owner = InvalidOid;
	}
	systable_endscan(scan);
	table_close(rel, AccessShareLock);
	return owner;
}
