/* shard_guard.h: protects a router's users from a shard's database owner */
#ifndef JOBQ_SHARD_GUARD_H
#define JOBQ_SHARD_GUARD_H

extern void shard_guard_check(Oid schema);

#endif
