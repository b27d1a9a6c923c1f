/* reason.h: diagnostic messages that explain why jobs are waiting, with suggested fixes */
#ifndef JOBQ_REASON_H
#define JOBQ_REASON_H

#include "datatype/timestamp.h"
#include "fmgr.h"

/* Warning shown when we suggest retrying a job that was forwarded to a dead-letter queue. */
#define DUPLICATE_WORK_WARNING "Retrying may duplicate work already sent to the dead-letter queue."

/*
 * ORDER BY and LIMIT clauses that keep one queue's problems from crowding out the others. Each
 * queue's first row sorts to the front, and the limit allows at least one row for every queue in
 * the array $1.
 */
#define FAIR_ORDER_BY_SQL(queue, order) \
	" ORDER BY row_number() OVER (PARTITION BY " queue " ORDER BY " order ") > 1, " order
#define PROBLEM_LIMIT_SQL "greatest(100, cardinality($1))"

typedef struct Reason
{
	const char *kind; /* machine-readable identifier */
	char *message;
	const char *fix_function;  /* jobq function that fixes the problem, or NULL */
	const char *fix_arguments; /* named arguments for fix_function, as a JSON object */
	const char *fix_command;   /* SQL statement to use if there is no fix_function, or NULL */
	const char *fix_warning;   /* warning about the fix's side effects, or NULL */
	/* These fields are output only by problems() and _problems(). */
	const char *queue; /* NULL for a database-wide problem */
	const char *key;   /* affected group, job, worker or schedule, or NULL */
	int64 njobs;       /* number of jobs directly affected */
	TimestampTz since; /* when the problem began, or 0 if unknown */
	int64 nwaiting;    /* additional jobs waiting because of it, not counted in njobs */
	int64 job_id;      /* the affected job (for dead jobs, the latest), or 0 */
	const char *error; /* first line of that job's error, or NULL */
	int rank;          /* index of this kind in problem_kinds[] */
	bool is_escalated; /* use the higher of this kind's two severities */

	/* These fields are output only by _problems(). See its SQL COMMENT for details. */

	/* If NULL, "message" is used instead. Must be set if "message" quotes the job's error. */
	const char *description;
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
