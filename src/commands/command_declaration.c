/*-------------------------------------------------------------------------
 *
 * command_declaration.c
 *		Reads a scheduled command's text and payload.
 *
 * They are in two tables, so we use one snapshot. Otherwise a run could combine one declaration's
 * text with another's payload.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "access/table.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"

#include "base/names.h"
#include "cache/handler_cache.h"
#include "cache/installation.h"
#include "commands/command_declaration.h"
#include "store/store.h"

/* Columns of jobq_internal.schedule. */
enum
{
	Anum_schedule_name = 1,
	Anum_schedule_queue_id,
	Anum_schedule_cron,
	Anum_schedule_timezone,
	Anum_schedule_payload
};

/* Return the columns of the row whose first column equals the key, or NULL if there is none. */
static Datum *
read_row(JobqTable table, Snapshot snapshot, RegProcedure equals, Datum key_value)
{
	Relation rel = installation_open_table(table, AccessShareLock);
	TupleDesc desc = RelationGetDescr(rel);
	Datum *values = NULL;
	ScanKeyData key;
	SysScanDesc scan;
	HeapTuple tuple;

	ScanKeyInit(&key, 1, BTEqualStrategyNumber, equals, key_value);
	scan = systable_beginscan(rel, installation_index_oid(table, 0), true, snapshot, 1, &key);
	if (HeapTupleIsValid(tuple = systable_getnext(scan)))
	{
		values = palloc(desc->natts * sizeof(Datum));
		heap_deform_tuple(heap_copytuple(tuple), desc, values, palloc(desc->natts * sizeof(bool)));
	}
	systable_endscan(scan);
	table_close(rel, AccessShareLock);
	return values;
}

/*
 * Read the declaration of a queue's command into the current memory context. Returns false unless
 * the queue has a scheduled command whose role is confirmed.
 */
bool
command_declaration_read(const QueueInfo *queue, CommandDeclaration *declaration)
{
	Datum *handler;
	Datum *schedule;
	Snapshot snapshot;
	bool found;

	if (queue == NULL || queue->commands != COMMANDS_SCHEDULED)
		return false;
	snapshot = store_get_snapshot();
	handler = read_row(TABLE_HANDLER, snapshot, F_INT4EQ, Int32GetDatum(queue->id));
	schedule = read_row(TABLE_SCHEDULE, snapshot, F_TEXTEQ,
						CStringGetTextDatum(queue->name + strlen(JOBQ_COMMAND_QUEUE_PREFIX)));
	found = handler && schedule && DatumGetBool(handler[Anum_handler_confirmed - 1]) &&
			DatumGetPointer(handler[Anum_handler_command - 1]) != NULL &&
			DatumGetInt32(schedule[Anum_schedule_queue_id - 1]) == queue->id;
	if (found)
		*declaration = (CommandDeclaration) {
			.command = {.sql = TextDatumGetCString(handler[Anum_handler_command - 1]),
						.role = PG_DETOAST_DATUM_COPY(handler[Anum_handler_role - 1]),
						.defined_by = TextDatumGetCString(handler[Anum_handler_defined_by - 1]),
						.search_path = TextDatumGetCString(handler[Anum_handler_search_path - 1])},
			.first_job = DatumGetInt64(handler[Anum_handler_first_job - 1]),
			.payload = DatumGetJsonbP(schedule[Anum_schedule_payload - 1]),
			.timezone = TextDatumGetCString(schedule[Anum_schedule_timezone - 1])};
	store_release_snapshot(snapshot);
	return found;
}
