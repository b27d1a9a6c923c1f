/* store_array.h: helpers for short array columns of integers or TIDs */
#ifndef JOBQ_STORE_ARRAY_H
#define JOBQ_STORE_ARRAY_H

#include "utils/array.h"

#include "store/store.h"

/* Build a one-dimensional array with no nulls from n elements of the given size. */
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
 * Copy out the elements of an array built by store_array_make(), and return their count. Reports
 * corruption unless the array is one-dimensional, has no nulls, and has 1 to max elements.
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
