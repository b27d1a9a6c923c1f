/* actor.h: names the person or role that made an administrative change */
#ifndef JOBQ_ACTOR_H
#define JOBQ_ACTOR_H

extern const char *describe_actor(Oid role);

#endif
