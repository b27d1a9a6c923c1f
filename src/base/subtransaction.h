/* subtransaction.h: runs a function so that an error undoes only what this function has done */
#ifndef JOBQ_SUBTRANSACTION_H
#define JOBQ_SUBTRANSACTION_H

extern bool subtransaction_run(bool (*function)(void *arg), void *arg, ErrorData **error);
extern ErrorData *subtransaction_try(bool (*function)(void *arg), void *arg);

#endif
