/* adopt.h: detects that a database has become a copy */
#ifndef JOBQ_ADOPT_H
#define JOBQ_ADOPT_H

extern void adopt_note_copy(Oid relid);
extern void adopt_note_subscription(void);
extern void adopt_renew_subscriber_mark(void);

#endif
