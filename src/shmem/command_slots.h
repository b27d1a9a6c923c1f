/* command_slots.h: shared state of the processes that run SQL commands */
#ifndef JOBQ_COMMAND_SLOTS_H
#define JOBQ_COMMAND_SLOTS_H

#include "shmem/shmem.h"

/* The server's capacity for commands, and how much of it is in use. */
typedef struct CommandCapacity
{
	int limit; /* jobq.max_commands, or less if worker slots are short */
	int one_off_limit;
	int nrunning;
	int nrunning_one_offs;
	TimestampTz full_at; /* when the launcher last saw each limit reached, or 0 */
	TimestampTz one_offs_full_at;
} CommandCapacity;

extern int command_slot_limit(void);
extern const char *command_slot_advice(void);
extern CommandCapacity command_slot_capacity(void);
extern void command_slot_record_usage(const CommandCapacity *capacity);
extern bool command_slot_reserve(int slot, QueueSlot *queue, Oid role, int64 nready);
extern void command_slot_mark_claimed(int slot);
extern void command_slot_cancel_all(Oid db_oid);
extern void command_slot_wake(QueueSlot *queue);
extern void command_slot_retry_later(QueueSlot *queue, bool start_failed);
extern int command_slot_count_queues(void);

#endif
