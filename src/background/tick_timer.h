/* tick_timer.h: a periodic timer that doesn't wake the process */
#ifndef JOBQ_TICK_TIMER_H
#define JOBQ_TICK_TIMER_H

extern void tick_timer_init(void (*tick)(void));
extern void tick_timer_set(int interval_ms);

#endif
