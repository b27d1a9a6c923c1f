/* reason.h: sentences that explain why jobs are waiting, each with a suggested fix */
#ifndef JOBQ_REASON_H
#define JOBQ_REASON_H

#include "datatype/timestamp.h"
#include "fmgr.h"

/* The harm of a fix that runs a job again which has gone to a dead letter queue. */
#define DUPLICATE_WORK_WARNING "Retrying may duplicate work already sent to the dead-letter queue."

/*
 * For a statement that finds problems in the queues of the array $1: an order that begins with the
 * first row of each queue, and a number of rows that has room for all of these.
 */
#define FAIR_ORDER_BY_SQL(queue, order) \
	" ORDER BY row_number() OVER (PARTITION BY " queue " ORDER BY " order ") > 1, " order
#define PROBLEM_LIMIT_SQL "greatest(100, cardinality($1))"

typedef struct Reason
{
	const char *kind; /* a word for programs */
	char *message;
	const char *fix_function;  /* the function of schema jobq that helps; NULL: there is none */
	const char *fix_arguments; /* of that function, by name, as a JSON object */
	const char *fix_command; /* a statement that helps, if no function does; NULL: there is none */
	const char *fix_warning; /* a sentence on what else the fix would hit; NULL: none is known */
	/* Only problems() sets these. */
	const char *queue; /* NULL: the whole database */
	const char *key;   /* the group, job, worker or schedule; NULL: none */
	int64 njobs;       /* jobs that wait because of it, or that it is about */
	TimestampTz since; /* 0: not known */
	int64 nwaiting;    /* jobs that wait because of it, if they are others than `jobs` */
	int64 job_id;      /* the dead job that it is about, or the last one; 0: none */
	const char *error; /* the first line of its error; NULL: none */
	int rank;          /* of its kind, among the kinds of problems */

	/* Only _problems() returns these. Its COMMENT describes them. */
	const char *description; /* NULL: same as message. Must be set if message quotes `error` */
	bool more_jobs;
	bool more_waiting;
	bool began_earlier;
	TimestampTz last_at;
	const char *paused_by;
	const char *pause_reason;
	const char *summary;
} Reason;

typedef struct ReasonList
{
	Reason *reasons;
	int count;
	int capacity;
} ReasonList;

extern void reason_add(ReasonList *list, const char *kind, const char *format, ...)
	pg_attribute_printf(3, 4);
extern void reason_add_copy(ReasonList *list, const Reason *reason);
extern void reason_set_fix(ReasonList *list, const char *fix_function, const char *arguments);
extern void reason_set_fix_command(ReasonList *list, const char *command);
extern const char *reason_format_args(const char *format, ...) pg_attribute_printf(1, 2);
extern const char *reason_quote_json(const char *value);
extern const char *reason_quote_literal(const char *value);
extern const char *reason_format_error(const char *line);
extern void reason_append_error(Reason *reason, const char *line);
extern const char *reason_format_time(TimestampTz t);
extern void reason_emit_rows(FunctionCallInfo fcinfo, const ReasonList *list);
extern const char *reason_fill_columns(const Reason *reason, int natts, Datum *values, bool *nulls,
									   int message_column);

#endif
