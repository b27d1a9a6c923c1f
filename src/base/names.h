/* names.h: names that the C code shares with the SQL script */
#ifndef JOBQ_NAMES_H
#define JOBQ_NAMES_H

#define JOBQ_SCHEMA "jobq"
#define JOBQ_INTERNAL_SCHEMA "jobq_internal"

/* Unique key prefix used to keep a schedule's jobs from overlapping. */
#define JOBQ_SCHEDULE_KEY_PREFIX "schedule:"

/* A scheduled SQL command's queue is named after its schedule, with this prefix. */
#define JOBQ_COMMAND_QUEUE_PREFIX "sql."

#endif
