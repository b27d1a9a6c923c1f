/* async_commit.h: decides whether a commit waits for the disk */
#ifndef JOBQ_ASYNC_COMMIT_H
#define JOBQ_ASYNC_COMMIT_H

extern void async_commit_call_begin(bool first);
extern void async_commit_call_end(bool may_be_lost);
extern bool async_commit_would_wait(void);
extern void async_commit_choose(void);
extern void async_commit_restore(bool committed);

#endif
