/* group_commit.h: writes the backlogs and tickets of groups before a commit */
#ifndef JOBQ_GROUP_COMMIT_H
#define JOBQ_GROUP_COMMIT_H

extern void group_precommit(bool prepare, bool is_test);

#endif
