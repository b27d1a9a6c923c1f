/* group_turn.h: weighted round robin between groups */
#ifndef JOBQ_GROUP_TURN_H
#define JOBQ_GROUP_TURN_H

extern int group_turns_left(int64 seq, int weight);
extern int64 group_turn_requeue_seq(int64 seq, int turns_left);
extern int64 group_turn_assign_seq(int64 return_seq);

#endif
