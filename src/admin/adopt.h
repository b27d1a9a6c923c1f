/* adopt.h: detects that a database has become a copy */
#ifndef JOBQ_ADOPT_H
#define JOBQ_ADOPT_H

extern void adopt_detect_restore(Oid relid);
extern void adopt_after_subscription_change(void);
extern void adopt_restore_subscriber_marker(void);

#endif
