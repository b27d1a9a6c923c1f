/* store_array.h: columns that are short arrays of numbers or addresses */
#ifndef JOBQ_STORE_ARRAY_H
#define JOBQ_STORE_ARRAY_H

#include "utils/array.h"

#include "store/store.h"

/* Returns a one-dimensional array without nulls, with a copy of n elements of this size. */
static inline Datum
store_array_make(const void *elements, int n, int size, Oid type)
{
	int bytes = ARR_OVERHEAD_NONULLS(1) + n * size;
	ArrayType *array = palloc0(bytes);

	SET_VARSIZE(array, bytes);
	array->ndim = 1;
	array->dataoffset = 0;
	array->elemtype = type;
	ARR_DIMS(array)[0] = n;
	ARR_LBOUND(array)[0] = 1;
	memcpy(ARR_DATA_PTR(array), elements, n * size);
	return PointerGetDatum(array);
}

/*
 * Copies the elements of such an array and returns their number, 1 .. max. Raises the error of
 * store_report_corruption() for any other array.
 */
static inline int
store_array_read(Datum datum, void *elements, int size, int max, const char *table)
{
	ArrayType *array = DatumGetArrayTypeP(datum);
	int n = ARR_NDIM(array) == 1 ? ARR_DIMS(array)[0] : 0;

	if (n < 1 || n > max || ARR_HASNULL(array))
		store_report_corruption(psprintf("malformed row in jobq_internal.%s", table));
	memcpy(elements, ARR_DATA_PTR(array), n * size);
	return n;
}

#endif
