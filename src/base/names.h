/* names.h: names that the C code shares with the SQL script */
#ifndef JOBQ_NAMES_H
#define JOBQ_NAMES_H

#define JOBQ_SCHEMA "jobq"
#define JOBQ_INTERNAL_SCHEMA "jobq_internal"

/* The start of the unique key of the jobs of a schedule that must not overlap. */
#define JOBQ_SCHEDULE_KEY_PREFIX "schedule:"

#endif
