/*-------------------------------------------------------------------------
 *
 * job_outcome.c
 *		Converts between a job's outcome, its stored code and its name.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "store/job_outcome.h"

/* Each outcome's code in history.state and dependency.ended, and its name in the views. */
static const struct
{
	char letter;
	const char *name;
} outcomes[] = {
	[OUTCOME_COMPLETED] = {'c', "completed"}, [OUTCOME_CANCELLED] = {'x', "cancelled"},
	[OUTCOME_EXPIRED] = {'e', "expired"},     [OUTCOME_DEAD] = {'d', "dead"},
	[OUTCOME_DELETED] = {'r', "deleted"},
};

/* Convert an outcome to its stored one-letter code. */
Datum
store_outcome_encode(JobOutcome outcome)
{
	return CharGetDatum(outcomes[outcome].letter);
}

/* Convert a stored code to an outcome, ignoring case. Returns OUTCOME_NONE if unrecognized. */
JobOutcome
store_outcome_decode(Datum letter)
{
	char lower = (char) pg_ascii_tolower((unsigned char) DatumGetChar(letter));
	JobOutcome outcome = lengthof(outcomes) - 1;

	while (outcome > OUTCOME_NONE && outcomes[outcome].letter != lower)
		outcome--;
	return outcome;
}

const char *
store_outcome_name(JobOutcome outcome)
{
	return outcomes[outcome].name;
}
