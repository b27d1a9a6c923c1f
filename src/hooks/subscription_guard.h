/* subscription_guard.h: restricts which tables a subscription can write to */
#ifndef JOBQ_SUBSCRIPTION_GUARD_H
#define JOBQ_SUBSCRIPTION_GUARD_H

extern void subscription_guard_check(Oid subscription);

#endif
