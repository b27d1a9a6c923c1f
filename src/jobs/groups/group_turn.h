/* group_turn.h: how many turns a group with a weight has left */
#ifndef JOBQ_GROUP_TURN_H
#define JOBQ_GROUP_TURN_H

extern int group_turns_left(int64 seq, int weight);
extern int64 group_turn_return_seq(int64 seq, int turns_left);
extern int64 group_turn_assign_seq(int64 return_seq);

#endif
