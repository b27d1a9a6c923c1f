/* owner_check.h: checks that superusers own all members of the extension */
#ifndef JOBQ_OWNER_CHECK_H
#define JOBQ_OWNER_CHECK_H

extern void owner_check(Oid extension);
extern void owner_check_invalidate(Oid extension);

#endif
