/*-------------------------------------------------------------------------
 *
 * stripe_lock.h
 *		Locks that a transaction takes before it commits.
 *
 * There are too many jobs and groups for a lock on each. So a hash of the id or key selects one of
 * STRIPES stripes, and a transaction locks the stripe. Each queue has stripes of its own for its
 * groups, so that a long commit in one queue does not hold up the others.
 *
 * A transaction locks stripes only before its commit: first those of jobs, then those of groups,
 * queue by queue, all in ascending order. While it has one, it waits only for later ones. So no two
 * transactions wait for each other.
 *
 *-------------------------------------------------------------------------
 */
#ifndef JOBQ_STRIPE_LOCK_H
#define JOBQ_STRIPE_LOCK_H

#include "jobq.h"

#define STRIPES 256

/* In the order in which they are locked. */
typedef enum StripeKind
{
	STRIPE_JOB,  /* jobs that wait for others, and their dependencies */
	STRIPE_GROUP /* groups of a queue, by key */
} StripeKind;

/* A set of stripes of one kind: one bit for each. */
typedef struct StripeSet
{
	uint64 bits[STRIPES / 64];
} StripeSet;

static inline void
stripe_add(StripeSet *set, int stripe)
{
	set->bits[stripe / 64] |= UINT64CONST(1) << (stripe % 64);
}

static inline bool
stripe_has(const StripeSet *set, int stripe)
{
	return (set->bits[stripe / 64] & (UINT64CONST(1) << (stripe % 64))) != 0;
}

/*
 * Locks the stripes of both sets until the transaction ends. queue_id is 0 for jobs, whose stripes
 * belong to no queue. shared can be NULL. Raises 55P03 if it has to wait for one of them longer
 * than lock_timeout or jobq.commit_timeout. statement_timeout does not apply to a COMMIT.
 */
extern void stripes_lock(StripeKind kind, int32 queue_id, const StripeSet *exclusive,
						 const StripeSet *shared);

/*
 * Does the same for stripes of the groups of a queue. *locked counts those of the transaction. If
 * it has many, it takes one lock for all stripes of each further queue instead.
 */
extern void stripes_lock_groups(int32 queue_id, const StripeSet *stripes, int *locked);

/*
 * Locks one stripe of the groups of a queue like stripes_lock_groups(), but returns false instead
 * of waiting, and if the transaction has many stripes. So the order of such calls does not matter.
 */
extern bool stripe_try_group(int32 queue_id, int stripe, int *locked);

/* Locks all stripes of the groups of a queue, with one lock. Errors: as in stripes_lock(). */
extern void stripes_lock_all_groups(int32 queue_id);

/* Unlocks the stripes of stripes_lock() before the transaction ends. */
extern void stripes_unlock(StripeKind kind, int32 queue_id, const StripeSet *exclusive,
						   const StripeSet *shared);

#endif
