/* schedule_handler_names.h: keeps a schedule from bypassing the handler of the same name */
#ifndef JOBQ_SCHEDULE_HANDLER_NAMES_H
#define JOBQ_SCHEDULE_HANDLER_NAMES_H

extern void schedule_name_check_handlers(int32 queue_id, const text *name, bool lock);
extern void handler_name_check_schedules(int32 queue_id, const text *name);

#endif
