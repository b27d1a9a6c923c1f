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

/* The number of remaining turns is encoded in a ticket's seq, and must be less than this. */
#define TURN_MODULUS JOBQ_MAX_WEIGHT

/* Added to an encoded seq to make it negative. This relies on IDs being less than 2^53. */
#define WEIGHTED_SEQ_BASE (-(INT64CONST(1) << 60))

/*
 * Return how many turns a group has left before it goes to the back of its lane. "seq" comes from
 * the ticket that we have just claimed.
 */
int
group_turns_left(int64 seq, int weight)
{
	return seq < 0 ? Min((int) ((seq - WEIGHTED_SEQ_BASE) % TURN_MODULUS), weight) : weight;
}

/*
 * Encode where a group's ticket belongs in its lane after a turn. Pass the result to
 * group_turn_assign_seq() when putting the ticket back. seq is the ticket's previous sequence
 * number. turns_left must be less than JOBQ_MAX_WEIGHT.
 */
int64
group_turn_requeue_seq(int64 seq, int turns_left)
{
	int64 round_end_seq = seq < 0 ? (seq - WEIGHTED_SEQ_BASE) / TURN_MODULUS : 0;

	return turns_left > 0 ? WEIGHTED_SEQ_BASE + round_end_seq * TURN_MODULUS + turns_left
						  : round_end_seq;
}

/*
 * Assign a sequence number to a ticket that is being put back. return_seq is the result of
 * group_turn_requeue_seq(), or 0 to send the ticket to the back of its lane.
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
