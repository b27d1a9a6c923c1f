/* minmax.h: minimum and maximum without double evaluation */
#ifndef JOBQ_MINMAX_H
#define JOBQ_MINMAX_H

/* Use these when an argument is a function call, which Min() and Max() would evaluate twice. */
static inline int64
min_int64(int64 a, int64 b)
{
	return Min(a, b);
}

static inline int64
max_int64(int64 a, int64 b)
{
	return Max(a, b);
}

#endif
