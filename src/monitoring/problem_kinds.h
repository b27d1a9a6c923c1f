/* problem_kinds.h: the severity, order and redaction of each kind of problem */
#ifndef JOBQ_PROBLEM_KINDS_H
#define JOBQ_PROBLEM_KINDS_H

#include "monitoring/reason.h"

typedef enum ProblemSeverity
{
	SEVERITY_CRITICAL, /* jobs were lost, or won't run without intervention */
	SEVERITY_WARNING,  /* jobs are failing or running late */
	SEVERITY_NOTICE    /* the condition is intentional, or harmless so far */
} ProblemSeverity;

typedef struct ProblemKind
{
	const char *name;
	ProblemSeverity severity;
	bool blocks_jobs; /* count the problem's njobs as waiting jobs? */

	/*
	 * Redacted message for users who can't read the queue. NULL if no redaction is needed, because
	 * the message reveals nothing about any job, group or schedule.
	 */
	const char *summary;
} ProblemKind;

extern const char *const problem_severity_names[];
extern const ProblemKind problem_kinds[];

extern void sort_problems(ReasonList *list);

#endif
