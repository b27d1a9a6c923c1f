/*-------------------------------------------------------------------------
 *
 * store_once.c
 *		Looks up once() records.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/xact.h"
#include "catalog/pg_collation.h"
#include "utils/fmgroids.h"
#include "utils/timestamp.h"

#include "store/store.h"
#include "store/store_entry_scan.h"
#include "store/store_once.h"

/* Return a detoasted copy of a variable-length column, or NULL if it is null. */
static void *
copy_column(TupleTableSlot *slot, int column)
{
	bool isnull;
	Datum value = slot_datum(slot, column, &isnull);

	return isnull ? NULL : PG_DETOAST_DATUM_COPY(value);
}

/* Look up the once() record for a key. If it hasn't expired, *record is set to a copy of it. */
OnceRecordState
store_once_find(const text *key, TimestampTz now, OnceRecord *record)
{
	StoreTable *table = store_open_read(TABLE_ONCE_RECORD);
	Snapshot snapshot;
	ScanKeyData scan_key;
	StoreScan scan;
	OnceRecordState found = ONCE_NONE;

	CommandCounterIncrement(); /* the same statement may have written the record */
	snapshot = store_get_snapshot();
	ScanKeyEntryInitialize(&scan_key, 0, 1, BTEqualStrategyNumber, InvalidOid, C_COLLATION_OID,
						   F_TEXTEQ, PointerGetDatum(key));
	store_scan_begin(&scan, table, INDEX_ONCE_RECORD_PKEY, snapshot, &scan_key, 1);
	if (store_scan_next(&scan))
		found = DatumGetTimestampTz(slot_value(scan.slot, Anum_once_record_expires)) > now
					? ONCE_LIVE
					: ONCE_EXPIRED;
	if (found == ONCE_LIVE)
		*record = (OnceRecord) {
			.result = copy_column(scan.slot, Anum_once_record_result),
			.role = copy_column(scan.slot, Anum_once_record_role),
			.queues = PointerGetDatum(copy_column(scan.slot, Anum_once_record_queues))};
	store_scan_end(&scan);
	store_release_snapshot(snapshot);
	store_close(table);
	return found;
}
