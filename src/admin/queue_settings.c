/*-------------------------------------------------------------------------
 *
 * queue_settings.c
 *		Queue settings, with their defaults and validation.
 *
 * create_queue() and alter_queue() share this code to parse and validate their arguments.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_type.h"
#include "utils/builtins.h"
#include "utils/datum.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"

#include "admin/queue_settings.h"
#include "base/args.h"
#include "base/clock.h"
#include "base/compat.h"
#include "base/event_kind.h"
#include "base/limits.h"
#include "cache/queue_cache.h"

/*
 * Each setting corresponds to an argument of create_queue() and alter_queue(). The defaults must
 * match the column defaults of jobq_internal.queue; a regression test checks this.
 */
const QueueSettingInfo setting_info[NUM_SETTINGS] = {
	[SETTING_MAX_ATTEMPTS] = {"max_attempts", INT4OID, "25", 1, JOBQ_MAX_ATTEMPTS},
	[SETTING_LEASE] = {"lease", INTERVALOID, "30 s", 1000, JOBQ_MAX_LEASE_USECS},
	[SETTING_TIMEOUT] = {"timeout", INTERVALOID, NULL, 1000, JOBQ_MAX_DELAY_USECS},
	[SETTING_ON_CRASH] = {"on_crash", TEXTOID, "auto", 0, 0},
	[SETTING_BACKOFF] = {"backoff", TEXTOID, "exponential_jitter", 0, 0},
	[SETTING_BACKOFF_BASE] = {"backoff_base", INTERVALOID, "1 s", 0, JOBQ_MAX_DELAY_USECS},
	[SETTING_BACKOFF_CAP] = {"backoff_cap", INTERVALOID, NULL, 0, JOBQ_MAX_DELAY_USECS},
	[SETTING_CONCURRENCY] = {"concurrency", INT4OID, NULL, 1, JOBQ_MAX_CONCURRENCY},
	[SETTING_RATE_LIMIT] = {"rate_limit", INT4OID, NULL, 1, PG_INT32_MAX},
	[SETTING_RATE_INTERVAL] = {"rate_interval", INTERVALOID, "1 s", 1000, JOBQ_MAX_DELAY_USECS},
	[SETTING_RATE_BURST] = {"rate_burst", INT4OID, NULL, 1, PG_INT32_MAX},
	[SETTING_LIMIT_NAME] = {"limit_name", TEXTOID, NULL, 0, 0},
	[SETTING_AGING] = {"aging", BOOLOID, "false", 0, 0},
	[SETTING_GROUP_CONCURRENCY] = {"group_concurrency", INT4OID, NULL, 1, JOBQ_MAX_CONCURRENCY},
	[SETTING_GROUP_RATE_LIMIT] = {"group_rate_limit", INT4OID, NULL, 1, PG_INT32_MAX},
	[SETTING_GROUP_RATE_INTERVAL] = {"group_rate_interval", INTERVALOID, "1 s", 1000,
									 JOBQ_MAX_DELAY_USECS},
	[SETTING_GROUP_LEASE] = {"group_lease", INTERVALOID, NULL, 1000, JOBQ_MAX_LEASE_USECS},
	[SETTING_ON_RETRY] = {"on_retry", TEXTOID, "hold", 0, 0},
	[SETTING_ON_DEAD] = {"on_dead", TEXTOID, "block", 0, 0},
	[SETTING_ISOLATE_ABOVE] = {"isolate_above", INT4OID, NULL, 1, 100000},
	[SETTING_MAX_PAYLOAD_BYTES] = {"max_payload_bytes", INT4OID, "262144", 1, 268435455},
	[SETTING_KEEP_COMPLETED] = {"keep_completed", INTERVALOID, "1 day", 0, JOBQ_MAX_DELAY_USECS},
	[SETTING_KEEP_PAYLOAD] = {"keep_payload", BOOLOID, "true", 0, 0},
	[SETTING_KEEP_DEAD] = {"keep_dead", INTERVALOID, NULL, 0, JOBQ_MAX_DELAY_USECS},
	[SETTING_DEAD_LETTER_QUEUE] = {"dead_letter_queue", INT4OID, NULL, 0, PG_INT32_MAX},
	[SETTING_NOTIFY] = {"notify", BOOLOID, "false", 0, 0},
	[SETTING_EVENTS] = {"events", TEXTARRAYOID, NULL, 0, 0},
	[SETTING_ALERT_DEAD] = {"alert_dead", INT4OID, NULL, 1, PG_INT32_MAX},
	[SETTING_ALERT_DEAD_INTERVAL] = {"alert_dead_interval", INTERVALOID, NULL, 1000,
									 JOBQ_MAX_DELAY_USECS},
};

/*
 * Validate a queue name and return it as a C string. argname is used in error messages. Raises
 * 22004 if the name is null, and 22023 if it is empty, is too long, contains control characters or
 * ends with an asterisk.
 */
char *
queue_settings_check_name(text *name, const char *argname)
{
	char *result;

	if (name == NULL)
		arg_null_error(argname);
	if (VARSIZE_ANY_EXHDR(name) > JOBQ_MAX_QUEUE_NAME)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("%s is too long", argname),
						errdetail("The name is %d bytes long, but the maximum is %d bytes.",
								  (int) VARSIZE_ANY_EXHDR(name), JOBQ_MAX_QUEUE_NAME)));
	result = text_to_cstring(check_text_arg(name, argname, JOBQ_MAX_QUEUE_NAME));
	for (const unsigned char *c = (const unsigned char *) result; *c; c++)
		if (*c < ' ' || *c == 0x7f)
			ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
							errmsg("%s must not contain control characters", argname)));
	if (queue_name_is_pattern(name))
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("%s must not end with an asterisk", argname),
						errhint("A trailing asterisk is reserved for queue name patterns in "
								"jobq.dequeue_any().")));
	return result;
}

/* Return a setting's default value, allocated in the current memory context. */
static Datum
get_default_value(QueueSettingId s, bool *isnull)
{
	Oid input;
	Oid ioparam;

	*isnull = setting_info[s].default_value == NULL;
	if (*isnull)
		return (Datum) 0;
	getTypeInputInfo(setting_info[s].type, &input, &ioparam);
	return OidInputFunctionCall(input, unconstify(char *, setting_info[s].default_value), ioparam,
								-1);
}

/*
 * Collect the setting arguments that follow the queue name, without validating them. Unspecified
 * settings are marked null.
 *
 * dead_letter_queue is passed as a name but stored as an ID. We return the name in
 * *dead_letter_queue (NULL if unspecified) and store 0 as a placeholder, which the caller must
 * replace with the ID.
 */
void
queue_settings_from_args(FunctionCallInfo fcinfo, QueueSettings *settings, text **dead_letter_queue)
{
	*dead_letter_queue = NULL;
	for (QueueSettingId s = 0; s < NUM_SETTINGS; s++)
	{
		int arg = s + 1;

		settings->isnull[s] = PG_ARGISNULL(arg);
		settings->value[s] = PG_ARGISNULL(arg) ? (Datum) 0 : PG_GETARG_DATUM(arg);
		if (settings->isnull[s])
			continue;
		if (setting_info[s].type == TEXTOID)
			settings->value[s] = PointerGetDatum(PG_DETOAST_DATUM(settings->value[s]));
		if (s == SETTING_DEAD_LETTER_QUEUE)
		{
			*dead_letter_queue = DatumGetTextPP(settings->value[s]);
			settings->value[s] = Int32GetDatum(0);
		}
	}
}

/* Initialize all settings to their defaults. */
void
queue_settings_set_defaults(QueueSettings *settings)
{
	for (QueueSettingId s = 0; s < NUM_SETTINGS; s++)
		settings->value[s] = get_default_value(s, &settings->isnull[s]);
}

/* Copy the non-null values from "specified" into "settings". */
void
queue_settings_apply(QueueSettings *settings, const QueueSettings *specified)
{
	for (QueueSettingId s = 0; s < NUM_SETTINGS; s++)
	{
		if (specified->isnull[s])
			continue;
		settings->value[s] = specified->value[s];
		settings->isnull[s] = false;
	}
}

/*
 * Reset the named settings to their defaults. "specified" holds the values passed in the same SQL
 * call. Raises 22023 if a setting is unknown or is both set and reset, and 22004 for a null name.
 */
void
queue_settings_reset(QueueSettings *settings, const QueueSettings *specified, ArrayType *names)
{
	int n;
	char **elems = text_array_to_cstrings(names, "reset", &n);

	for (int i = 0; i < n; i++)
	{
		char *name = elems[i];
		QueueSettingId s;

		for (s = 0; s < NUM_SETTINGS && strcmp(setting_info[s].name, name) != 0; s++)
			;
		if (s == NUM_SETTINGS)
			ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
							errmsg("unrecognized queue setting \"%s\"", name),
							errhint("Settings have the same names as the arguments of "
									"jobq.alter_queue().")));
		if (!specified->isnull[s])
			ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
							errmsg("cannot both set and reset \"%s\"", name)));
		settings->value[s] = get_default_value(s, &settings->isnull[s]);
		/* Also reset any setting that depends on this one. */
		if (s == SETTING_RATE_LIMIT && specified->isnull[SETTING_RATE_BURST])
			settings->isnull[SETTING_RATE_BURST] = true;
		if (s == SETTING_ALERT_DEAD && specified->isnull[SETTING_ALERT_DEAD_INTERVAL])
			settings->isnull[SETTING_ALERT_DEAD_INTERVAL] = true;
	}
}

/* Raise an error if a setting's value is out of range. */
static void
check_range(const QueueSettings *settings, QueueSettingId s)
{
	const QueueSettingInfo *info = &setting_info[s];
	Datum value = settings->value[s];

	if (settings->isnull[s])
		return;
	if (info->type == INTERVALOID)
		(void) interval_to_usecs(DatumGetIntervalP(value), info->name, info->min, info->max);
	else if (info->type == INT4OID &&
			 (DatumGetInt32(value) < info->min || DatumGetInt32(value) > info->max))
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("%s must be between %d and %d", info->name, (int) info->min,
							   (int) info->max)));
}

static void
check_choice(const QueueSettings *settings, QueueSettingId s, const char *choice1,
			 const char *choice2)
{
	char *value = TextDatumGetCString(settings->value[s]);

	if (strcmp(value, choice1) != 0 && strcmp(value, choice2) != 0)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("invalid value for %s: \"%s\"", setting_info[s].name, value),
						errhint("Valid values are \"%s\" and \"%s\".", choice1, choice2)));
}

static void
check_events(const QueueSettings *settings)
{
	if (!settings->isnull[SETTING_EVENTS])
		(void) event_mask_from_names(DatumGetArrayTypeP(settings->value[SETTING_EVENTS]));
	if (settings->isnull[SETTING_ALERT_DEAD] && !settings->isnull[SETTING_ALERT_DEAD_INTERVAL])
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("alert_dead_interval requires alert_dead"),
						errhint("Set alert_dead to the number of dead jobs that should trigger an "
								"alert.")));
}

/* Return true if setting s has the same value in a and b. */
bool
queue_setting_equal(const QueueSettings *a, const QueueSettings *b, QueueSettingId s)
{
	int16 length;
	bool byval;

	if (a->isnull[s] || b->isnull[s])
		return a->isnull[s] && b->isnull[s];
	get_typlenbyval(setting_info[s].type, &length, &byval);
	return datum_image_eq(a->value[s], b->value[s], byval, length);
}

static bool
setting_is_default(const QueueSettings *settings, QueueSettingId s)
{
	QueueSettings defaults;

	defaults.value[s] = get_default_value(s, &defaults.isnull[s]);
	return queue_setting_equal(settings, &defaults, s);
}

/* Reject setting s with 22023 if the queue uses parallel groups, where it has no effect. */
static void
require_ordered_groups(const QueueSettings *settings, QueueSettingId s)
{
	if (!settings->isnull[SETTING_GROUP_CONCURRENCY])
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("%s does not apply to a queue with group_concurrency",
							   setting_info[s].name),
						errhint("This setting only affects ordered groups. Omit either the setting "
								"or group_concurrency.")));
}

/*
 * Raise 22023 if the user specified a setting that would have no effect, such as rate_interval
 * without rate_limit. "specified" holds the user's arguments, and "settings" holds the queue's
 * resulting settings.
 */
void
queue_settings_check_applicable(const QueueSettings *specified, const QueueSettings *settings)
{
	static const QueueSettingId rates[][2] = {
		{SETTING_RATE_INTERVAL, SETTING_RATE_LIMIT},
		{SETTING_GROUP_RATE_INTERVAL, SETTING_GROUP_RATE_LIMIT}};

	for (size_t i = 0; i < lengthof(rates); i++)
		if (!specified->isnull[rates[i][0]] && !setting_is_default(specified, rates[i][0]) &&
			settings->isnull[rates[i][1]])
			ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
							errmsg("%s requires %s", setting_info[rates[i][0]].name,
								   setting_info[rates[i][1]].name)));
	for (QueueSettingId s = SETTING_ON_RETRY; s <= SETTING_ON_DEAD; s++)
		if (!specified->isnull[s] && setting_is_default(specified, s))
			require_ordered_groups(settings, s);
}

static void
check_limits(const QueueSettings *settings)
{
	if (!settings->isnull[SETTING_RATE_BURST] && settings->isnull[SETTING_RATE_LIMIT])
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("rate_burst requires rate_limit")));
	if (settings->isnull[SETTING_LIMIT_NAME])
		return;
	(void) queue_settings_check_name(DatumGetTextPP(settings->value[SETTING_LIMIT_NAME]),
									 "limit_name");
	if (settings->isnull[SETTING_CONCURRENCY] && settings->isnull[SETTING_RATE_LIMIT])
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("limit_name requires concurrency or rate_limit"),
				 errhint("Specify the limit that queues with this limit_name should share.")));
}

/*
 * Validate a complete set of queue settings. Raises 22023 if a value is out of range or conflicts
 * with another setting. We don't check here that dead_letter_queue exists.
 */
void
queue_settings_validate(const QueueSettings *settings)
{
	const char *on_crash;
	const char *backoff;

	for (QueueSettingId s = 0; s < NUM_SETTINGS; s++)
		check_range(settings, s);
	check_limits(settings);
	if (!settings->isnull[SETTING_ISOLATE_ABOVE])
		require_ordered_groups(settings, SETTING_ISOLATE_ABOVE);
	check_events(settings);
	check_choice(settings, SETTING_ON_RETRY, "hold", "pass");
	check_choice(settings, SETTING_ON_DEAD, "block", "skip");

	on_crash = TextDatumGetCString(settings->value[SETTING_ON_CRASH]);
	if (queue_parse_on_crash(on_crash) < 0)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("invalid value for on_crash: \"%s\"", on_crash),
						errhint("Valid values are \"auto\", \"retry\", and \"fail\".")));

	backoff = TextDatumGetCString(settings->value[SETTING_BACKOFF]);
	if (queue_parse_backoff(backoff) < 0)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("unrecognized backoff strategy \"%s\"", backoff),
						errhint("Valid strategies are \"fixed\", \"linear\", \"exponential\", and "
								"\"exponential_jitter\". For a custom delay, pass retry_in to "
								"jobq.fail().")));
}
