/*-------------------------------------------------------------------------
 *
 * group_turn.c
 *		Weighted round robin: a group with a higher weight gets more turns.
 *
 * A group of weight w gets w turns before its ticket moves to the back of the lane. Its round
 * starts with the first turn, and lasts until every ticket that was in the lane when its own ticket
 * returned has had a turn.
 *
 * The seq of the ticket says how many turns are left, so that no other row has to. When the ticket
 * returns for the first time in a round, it allocates the seq for the end of the lane, as always.
 * But as long as the group has turns left, the ticket gets a negative seq instead, which is made
 * from that number. So it comes before all others. After the last turn, the ticket gets the number
 * itself. If other workers have served other groups meanwhile, this place is no longer at the end
 * of the lane. So the group gets its share however long its jobs take.
 *
 * No two tickets have the same seq. Otherwise dead index entries of one seq would pile up while an
 * old snapshot keeps vacuum from removing them.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "base/limits.h"
#include "cache/installation.h"
#include "jobs/groups/group_turn.h"
#include "store/ids_and_tokens.h"

/* More than the turns that can be left. */
#define TURN_MODULUS JOBQ_MAX_WEIGHT

/* Added to the number of a round and its turns. Ids are below 2^53, so the sum is negative. */
#define WEIGHTED_SEQ_BASE (-(INT64CONST(1) << 60))

/* Returns how many turns a group has left in its round. seq is that of the ticket just taken. */
int
group_turns_left(int64 seq, int weight)
{
	return seq < 0 ? Min((int) ((seq - WEIGHTED_SEQ_BASE) % TURN_MODULUS), weight) : weight;
}

/*
 * Returns the seq with which the ticket of a group is to return after a turn, for group_turn_assign_seq().
 * seq is the one that it had. left is the number of turns that are left now, less than
 * JOBQ_MAX_WEIGHT.
 */
int64
group_turn_return_seq(int64 seq, int turns_left)
{
	int64 round_end_seq = seq < 0 ? (seq - WEIGHTED_SEQ_BASE) / TURN_MODULUS : 0;

	return turns_left > 0 ? WEIGHTED_SEQ_BASE + round_end_seq * TURN_MODULUS + turns_left
						  : round_end_seq;
}

/*
 * Returns the seq of a ticket that returns now. next is what group_turn_return_seq() has returned, or 0.
 */
int64
group_turn_assign_seq(int64 return_seq)
{
	if (return_seq == 0)
		return id_allocate(installation_db_slot());
	if (return_seq < WEIGHTED_SEQ_BASE + TURN_MODULUS)
		return return_seq + id_allocate(installation_db_slot()) * TURN_MODULUS;
	return return_seq;
}
