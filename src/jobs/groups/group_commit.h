/* group_commit.h: applying deferred group actions at pre-commit */
#ifndef JOBQ_GROUP_COMMIT_H
#define JOBQ_GROUP_COMMIT_H

extern void group_precommit(bool prepare, bool is_test);

#endif
