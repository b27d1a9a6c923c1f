/* shard_guard.h: protects the callers of a router from the owner of a shard */
#ifndef JOBQ_SHARD_GUARD_H
#define JOBQ_SHARD_GUARD_H

extern void shard_guard_check(Oid schema);

#endif
