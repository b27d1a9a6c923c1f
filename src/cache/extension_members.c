/*-------------------------------------------------------------------------
 *
 * extension_members.c
 *		Which objects are members of the extension, and who owns them.
 *
 * The answers come from pg_depend and not from names, so they hold for each kind of object, and for
 * each schema that the extension creates.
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
 * Returns the oid of the extension. Returns InvalidOid if there is none, or while its script or
 * pg_upgrade creates the members.
 */
Oid
extension_oid_if_installed(void)
{
	Oid extension = IsBinaryUpgrade ? InvalidOid : get_extension_oid("jobq", true);

	return creating_extension && CurrentExtensionObject == extension ? InvalidOid : extension;
}

/* Returns true if the extension is complete, and the object is one of its members. */
bool
extension_has_member(Oid catalog, Oid object)
{
	Oid extension = getExtensionOfObject(catalog, object);

	return OidIsValid(extension) && extension == extension_oid_if_installed();
}

/* Returns the name of a relation with its schema, for messages. */
char *
qualified_relation_name(Oid relid)
{
	return psprintf("%s.%s", get_namespace_name(get_rel_namespace(relid)), get_rel_name(relid));
}

/*
 * Returns the owner of an object, or InvalidOid if it has none. Sets *schema to the schema of an
 * object that has both, and otherwise to InvalidOid. Sees the changes of the current command, so an
 * object access hook can call it.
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
 * Returns a role that owns a member of the extension and is not a superuser, and sets *member to
 * that object. Returns InvalidOid if superusers own all members. In that case, *only_bootstrap says
 * whether the bootstrap superuser is the only owner.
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
