/* slot.h: reads and sets the columns of a row in a slot */
#ifndef JOBQ_SLOT_H
#define JOBQ_SLOT_H

#include "access/xact.h"
#include "executor/tuptable.h"

/* Sets *isnull and returns the value of a column. */
static inline Datum
slot_datum(TupleTableSlot *slot, int attnum, bool *isnull)
{
	slot_getsomeattrs(slot, attnum);
	*isnull = slot->tts_isnull[attnum - 1];
	return slot->tts_values[attnum - 1];
}

/* Returns the value of a text column, or NULL. */
static inline text *
slot_text(TupleTableSlot *slot, int attnum)
{
	bool isnull;
	Datum value = slot_datum(slot, attnum, &isnull);

	return isnull ? NULL : DatumGetTextPP(value);
}

/* Returns the value of a column that is declared NOT NULL. */
static inline Datum
slot_value(TupleTableSlot *slot, int attnum)
{
	slot_getsomeattrs(slot, attnum);
	return slot->tts_values[attnum - 1];
}

/* Returns the value of an int column in which null means 0. */
static inline int32
slot_int32_or_zero(TupleTableSlot *slot, int attnum)
{
	bool isnull;
	Datum value = slot_datum(slot, attnum, &isnull);

	return isnull ? 0 : DatumGetInt32(value);
}

/* Returns the value of a boolean column in which null means false. */
static inline bool
slot_bool(TupleTableSlot *slot, int attnum)
{
	bool isnull;
	Datum value = slot_datum(slot, attnum, &isnull);

	return !isnull && DatumGetBool(value);
}

/* Returns the cost of a job. null means 1. A restored row can have any value. */
static inline int32
slot_job_cost(TupleTableSlot *slot, int attnum)
{
	bool isnull;
	Datum value = slot_datum(slot, attnum, &isnull);

	return isnull ? 1 : Max(DatumGetInt32(value), 0);
}

/*
 * Returns true if the current transaction has inserted the row, which was read from its table. The
 * system column xmin would not do: a frozen row keeps its id, which comes again after a wraparound.
 */
static inline bool
slot_inserted_by_my_xact(TupleTableSlot *slot)
{
	HeapTupleHeader row = ExecFetchSlotHeapTuple(slot, false, NULL)->t_data;

	return TransactionIdIsCurrentTransactionId(HeapTupleHeaderGetXmin(row));
}

/* Returns true if this transaction has written the row in a later command than the given one. */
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

/* Copies a column of a row that was read as a whole. Both slots then share the value. */
static inline void
slot_copy_attr(TupleTableSlot *to, int to_att, TupleTableSlot *from, int from_att)
{
	Assert(TTS_EMPTY(from) || from_att <= from->tts_nvalid);

	to->tts_values[to_att - 1] = from->tts_values[from_att - 1];
	to->tts_isnull[to_att - 1] = from->tts_isnull[from_att - 1];
}

#endif
