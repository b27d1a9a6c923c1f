/* minmax.h: minimum and maximum without double evaluation */
#ifndef JOBQ_MINMAX_H
#define JOBQ_MINMAX_H

/* Min() and Max() evaluate an argument twice. So the result of a call goes through these. */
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
