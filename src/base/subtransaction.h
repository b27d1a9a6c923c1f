/* subtransaction.h: runs a callback in a subtransaction and catches its errors */
#ifndef JOBQ_SUBTRANSACTION_H
#define JOBQ_SUBTRANSACTION_H

extern bool subtransaction_run(bool (*function)(void *arg), void *arg, ErrorData **error);
extern ErrorData *subtransaction_try(bool (*function)(void *arg), void *arg);

#endif
