/* subscription_guard.h: checks which tables a subscription writes */
#ifndef JOBQ_SUBSCRIPTION_GUARD_H
#define JOBQ_SUBSCRIPTION_GUARD_H

extern void subscription_guard_check(Oid subscription);

#endif
