/* outbox_receiver.h: keeps an outbox from confirming jobs that a synchronous standby lacks */
#ifndef JOBQ_OUTBOX_RECEIVER_H
#define JOBQ_OUTBOX_RECEIVER_H

#include "access/xact.h"

extern void outbox_receiver_at_xact_event(XactEvent event);

#endif /* JOBQ_OUTBOX_RECEIVER_H */
