/* slot.h: column accessors for tuple slots */
#ifndef JOBQ_SLOT_H
#define JOBQ_SLOT_H

#include "access/xact.h"
#include "executor/tuptable.h"

/* Return a column's value, and set *isnull. */
static inline Datum
slot_datum(TupleTableSlot *slot, int attnum, bool *isnull)
{
	slot_getsomeattrs(slot, attnum);
	*isnull = slot->tts_isnull[attnum - 1];
	return slot->tts_values[attnum - 1];
}

/* Return the value of a text column, or NULL. */
static inline text *
slot_text(TupleTableSlot *slot, int attnum)
{
	bool isnull;
	Datum value = slot_datum(slot, attnum, &isnull);

	return isnull ? NULL : DatumGetTextPP(value);
}

/* Return the value of a column that is declared NOT NULL. */
static inline Datum
slot_value(TupleTableSlot *slot, int attnum)
{
	slot_getsomeattrs(slot, attnum);
	return slot->tts_values[attnum - 1];
}

/* Return the value of an integer column, treating NULL as 0. */
static inline int32
slot_int32_or_zero(TupleTableSlot *slot, int attnum)
{
	bool isnull;
	Datum value = slot_datum(slot, attnum, &isnull);

	return isnull ? 0 : DatumGetInt32(value);
}

/* Return the value of a boolean column, treating NULL as false. */
static inline bool
slot_bool(TupleTableSlot *slot, int attnum)
{
	bool isnull;
	Datum value = slot_datum(slot, attnum, &isnull);

	return !isnull && DatumGetBool(value);
}

/* Return a job's cost, treating NULL as 1. Negative values from a restore are clamped to 0. */
static inline int32
slot_job_cost(TupleTableSlot *slot, int attnum)
{
	bool isnull;
	Datum value = slot_datum(slot, attnum, &isnull);

	return isnull ? 1 : Max(DatumGetInt32(value), 0);
}

/* Return a job's round, treating NULL as 1. */
static inline int32
slot_job_round(TupleTableSlot *slot, int attnum)
{
	bool isnull;
	Datum value = slot_datum(slot, attnum, &isnull);

	return isnull ? 1 : DatumGetInt32(value);
}

/*
 * Was this tuple inserted by the current transaction? The slot must hold a tuple read from a table.
 * We can't use the xmin system column, because a frozen tuple keeps its raw xmin, which could match
 * our XID after wraparound.
 */
static inline bool
slot_inserted_by_my_xact(TupleTableSlot *slot)
{
	HeapTupleHeader row = ExecFetchSlotHeapTuple(slot, false, NULL)->t_data;

	return TransactionIdIsCurrentTransactionId(HeapTupleHeaderGetXmin(row));
}

/* Was this tuple written by the current transaction, after the given command? */
static inline bool
slot_inserted_after_command(TupleTableSlot *slot, CommandId command)
{
	return slot_inserted_by_my_xact(slot) &&
		   HeapTupleHeaderGetCmin(ExecFetchSlotHeapTuple(slot, false, NULL)->t_data) > command;
}

static inline void
slot_set(TupleTableSlot *slot, int attnum, Datum value)
{
	Assert(attnum >= 1 && attnum <= slot->tts_tupleDescriptor->natts);

	slot->tts_values[attnum - 1] = value;
	slot->tts_isnull[attnum - 1] = false;
}

/* Copy a column from a fully deformed slot. Pass-by-reference values are shared, not copied. */
static inline void
slot_copy_attr(TupleTableSlot *to, int to_att, TupleTableSlot *from, int from_att)
{
	Assert(TTS_EMPTY(from) || from_att <= from->tts_nvalid);

	to->tts_values[to_att - 1] = from->tts_values[from_att - 1];
	to->tts_isnull[to_att - 1] = from->tts_isnull[from_att - 1];
}

#endif
