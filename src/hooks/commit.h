/* commit.h: transaction commit and abort callbacks */
#ifndef JOBQ_COMMIT_H
#define JOBQ_COMMIT_H

extern void commit_hooks_init(void);

#endif
