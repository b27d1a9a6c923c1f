/*
 * Models stripe lock ordering. Two transactions need groups or stripes 0 and 1, each in its own
 * order, and compete for one row (a lease or a backlog row). Because rows are locked at call time,
 * a transaction holding a stripe only ever waits for a higher stripe.
 *
 * Variants: BY_CALL locks stripes in call order, AT_CALL locks the first stripe as soon as its
 * group is touched, and ROW_LAST waits for the row while holding the stripes.
 */
byte stripe[2], row;

inline take(lock, me)
{
	atomic { lock == 0 -> lock = me }
}

proctype Transaction(byte me; byte first)
{
#ifdef AT_CALL
	take(stripe[first], me);
#endif
	/* Not every transaction needs the row. */
#ifdef ROW_LAST
	if :: me == 1 -> take(row, me) :: else fi;
#else
	if :: take(row, me) :: skip fi;
#endif
#if defined(AT_CALL)
	take(stripe[1 - first], me);
#elif defined(BY_CALL)
	take(stripe[first], me);
	take(stripe[1 - first], me);
#else
	take(stripe[0], me);
	take(stripe[1], me);
#endif
#ifdef ROW_LAST
	if :: me == 2 -> take(row, me) :: else fi;
#endif
	d_step { stripe[0] = 0; stripe[1] = 0; if :: row == me -> row = 0 :: else fi }
}

init
{
	atomic { run Transaction(1, 0); run Transaction(2, 1) }
}
