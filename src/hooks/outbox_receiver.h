/* outbox_receiver.h: keeps an outbox from confirming jobs that a synchronous standby lacks */
#ifndef JOBQ_OUTBOX_RECEIVER_H
#define JOBQ_OUTBOX_RECEIVER_H

extern void outbox_receiver_precommit(void);

#endif /* JOBQ_OUTBOX_RECEIVER_H */
