/*-------------------------------------------------------------------------
 *
 * group_turn.c
 *		Weighted round robin: a group with a higher weight gets more turns.
 *
 * A group of weight w gets w turns before its ticket moves to the back of the lane. Its round
 * starts with the first turn, and lasts until every ticket that was in the lane after that turn has
 * been served.
 *
 * To avoid updating another row, we encode the remaining turns in the ticket's seq. When the ticket
 * is first put back in a round, we allocate a seq at the back of the lane as usual. While turns
 * remain, however, the ticket gets a negative seq derived from that number, so it sorts ahead of
 * ordinary tickets. After the last turn, it gets the allocated number itself. Other workers may
 * have served other groups in the meantime, bringing that position closer to the front, so the
 * group gets its share no matter how long its jobs take.
 *
 * A seq is never reused. Otherwise, dead index entries would pile up under a single key whenever an
 * old snapshot holds back vacuum.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "base/limits.h"
#include "cache/installation.h"
#include "jobs/groups/group_turn.h"
#include "store/ids_and_tokens.h"

/* Must be greater than any possible number of remaining turns */
#define TURN_MODULUS JOBQ_MAX_WEIGHT

/* Offset that makes an encoded seq negative, given that IDs are less than 2^53 */
#define WEIGHTED_SEQ_BASE (-(INT64CONST(1) << 60))

/* Return the number of turns left in a group's round, given the seq of the ticket just claimed. */
int
group_turns_left(int64 seq, int weight)
{
	return seq < 0 ? Min((int) ((seq - WEIGHTED_SEQ_BASE) % TURN_MODULUS), weight) : weight;
}

/*
 * Compute the value to pass to group_turn_assign_seq() when a ticket is put back after a turn. seq
 * is the ticket's previous seq. turns_left must be less than JOBQ_MAX_WEIGHT.
 */
int64
group_turn_requeue_seq(int64 seq, int turns_left)
{
	int64 round_end_seq = seq < 0 ? (seq - WEIGHTED_SEQ_BASE) / TURN_MODULUS : 0;

	return turns_left > 0 ? WEIGHTED_SEQ_BASE + round_end_seq * TURN_MODULUS + turns_left
						  : round_end_seq;
}

/* Assign the seq for a ticket being put back. return_seq is from group_turn_requeue_seq(), or 0. */
int64
group_turn_assign_seq(int64 return_seq)
{
	if (return_seq == 0)
		return id_allocate(installation_db_slot());
	if (return_seq < WEIGHTED_SEQ_BASE + TURN_MODULUS)
		return return_seq + id_allocate(installation_db_slot()) * TURN_MODULUS;
	return return_seq;
}
