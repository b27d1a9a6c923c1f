/* async_commit.h: decides whether a commit waits for the WAL flush */
#ifndef JOBQ_ASYNC_COMMIT_H
#define JOBQ_ASYNC_COMMIT_H

extern void async_commit_call_begin(bool is_first_call);
extern void async_commit_call_end(bool async_ok);
extern bool async_commit_would_wait(void);
extern void async_commit_precommit(void);
extern void async_commit_at_xact_end(bool committed);

#endif
