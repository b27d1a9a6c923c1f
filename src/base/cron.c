/*-------------------------------------------------------------------------
 *
 * cron.c
 *		Parser for cron expressions.
 *
 * We raise 22023 for an expression that is malformed or can never match. The error message
 * identifies the offending field and value.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include <ctype.h>
#include <math.h>

#include "utils/datetime.h"
#include "utils/formatting.h"
#include "utils/timestamp.h"

#include "base/compat.h"
#include "base/cron.h"

#define MAX_INTERVAL_SECS (366 * SECS_PER_DAY)
#define SPACES " \t\r\n\f\v"

typedef struct CronField
{
	const char *name;
	int min;
	int max; /* largest accepted value */
	const char *const *names;
	int first_name_value; /* value of names[0] */
	const char *hint;
} CronField;

static const char *const month_names[] = {"jan", "feb", "mar", "apr", "may", "jun", "jul",
										  "aug", "sep", "oct", "nov", "dec", NULL};
static const char *const weekday_names[] = {"sun", "mon", "tue", "wed", "thu", "fri", "sat", NULL};

enum
{
	FIELD_MINUTE,
	FIELD_HOUR,
	FIELD_DAY,
	FIELD_MONTH,
	FIELD_WEEKDAY,
	NUM_FIELDS
};

static const CronField cron_fields[NUM_FIELDS] = {
	[FIELD_MINUTE] = {"minute", 0, 59, NULL, 0,
					  "Minutes range from 0 to 59. Use a value such as \"*\", \"5\", "
					  "\"0-30\", \"*/15\", or \"10-50/20\", or a comma-separated list."},
	[FIELD_HOUR] = {"hour", 0, 23, NULL, 0,
					"Hours range from 0 to 23. Use a value such as \"*\", \"5\", \"9-17\", "
					"\"*/6\", or \"8-20/4\", or a comma-separated list."},
	[FIELD_DAY] = {"day of month", 1, 31, NULL, 0,
				   "Days range from 1 to 31. Use a value such as \"*\", \"5\", \"1-7\", "
				   "\"*/2\", or \"L\" (the last day of the month), or a comma-separated "
				   "list."},
	[FIELD_MONTH] = {"month", 1, 12, month_names, 1,
					 "Months range from 1 to 12, or \"jan\" to \"dec\". Use a value such as "
					 "\"*\", \"5\", \"apr-sep\", or \"*/3\", or a comma-separated list."},
	[FIELD_WEEKDAY] = {"day of week", 0, 7, weekday_names, 0,
					   "Days range from 0 to 7 (both mean Sunday), or \"sun\" to \"sat\". Use "
					   "a value such as \"*\", \"mon-fri\", or \"5L\" (the last Friday of the "
					   "month), or a comma-separated list."},
};

/* The result of parsing one field. */
typedef struct CronFieldValues
{
	uint64 mask;
	uint64 last_weekday_mask; /* weekdays with an "L" suffix */
	bool last_day;
	bool starts_with_star;
} CronFieldValues;

JOBQ_NORETURN static void
report_invalid_field(const char *expr_text, int field, const char *value, const char *detail)
{
	ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
					errmsg("invalid %s \"%s\" in cron expression \"%s\"", cron_fields[field].name,
						   value, expr_text),
					detail ? errdetail("%s", detail) : 0, errhint("%s", cron_fields[field].hint)));
}

JOBQ_NORETURN static void
report_invalid_expression(const char *expr_text, const char *detail, const char *hint)
{
	ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
					errmsg("invalid cron expression \"%s\"", expr_text), errdetail("%s", detail),
					errhint("%s", hint)));
}

/* Does p point to a weekday's "L" suffix, as in "5L" (the last Friday of the month)? */
static bool
is_last_weekday_suffix(const CronField *f, const char *p)
{
	return f == &cron_fields[FIELD_WEEKDAY] && toupper((unsigned char) p[0]) == 'L' && p[1] == '\0';
}

/*
 * Parse a number or name at *p and advance *p past it. Returns false if there is neither. To avoid
 * overflow, huge numbers are clamped to a value that is still out of range.
 */
static bool
parse_field_value(const char **p, const CronField *f, int *value)
{
	if (isdigit((unsigned char) **p))
	{
		for (*value = 0; isdigit((unsigned char) **p); (*p)++)
			*value = Min(*value * 10 + (**p - '0'), 100000);
		return true;
	}
	for (int i = 0; f->names && f->names[i]; i++)
	{
		const char *rest = *p + 3;

		if (pg_strncasecmp(*p, f->names[i], 3) != 0)
			continue;
		if (isalpha((unsigned char) rest[0]) && !is_last_weekday_suffix(f, rest))
			return false;
		*p = rest;
		*value = f->first_name_value + i;
		return true;
	}
	return false;
}

/* Parse one list element and add its values to *result. Raises 22023 if it is invalid. */
static void
parse_item(const char *expr_text, int field, const char *item, CronFieldValues *result)
{
	const CronField *f = &cron_fields[field];
	const char *p = item;
	int lo = f->min;
	int hi = field == FIELD_WEEKDAY ? 6 : f->max;
	int range_size = hi - lo + 1;
	int step = 1;

	if (field == FIELD_DAY && (pg_strcasecmp(item, "L") == 0 || strcmp(item, "$") == 0))
	{
		result->last_day = true;
		return;
	}
	if (*p == '*')
		p++;
	else
	{
		if (!parse_field_value(&p, f, &lo))
			report_invalid_field(expr_text, field, item, NULL);
		if (lo < f->min || lo > f->max)
			report_invalid_field(expr_text, field, item,
								 psprintf("The value must be between %d and %d.", f->min, f->max));
		if (is_last_weekday_suffix(f, p))
		{
			result->last_weekday_mask |= UINT64CONST(1) << (lo % 7);
			return;
		}
		if (*p == '-')
		{
			p++;
			if (!parse_field_value(&p, f, &hi))
				report_invalid_field(expr_text, field, item, NULL);
			if (hi < f->min || hi > f->max)
				report_invalid_field(
					expr_text, field, item,
					psprintf("The value must be between %d and %d.", f->min, f->max));
			if (field == FIELD_WEEKDAY && hi == 0 && lo > 0)
				hi = 7; /* allow ranges such as "sat-sun" */
			if (lo > hi)
				report_invalid_field(
					expr_text, field, item,
					"A range cannot wrap around. Split it into two comma-separated ranges.");
		}
		else if (*p != '/')
			hi = lo; /* no range or step, so this is a single value */
		else if (field == FIELD_WEEKDAY && lo == 7)
			hi = 7;
	}
	if (*p == '/')
	{
		p++;
		if (!isdigit((unsigned char) *p) || !parse_field_value(&p, f, &step))
			report_invalid_field(expr_text, field, item, "The step after \"/\" must be a number.");
		if (step < 1 || step > range_size)
			report_invalid_field(expr_text, field, item,
								 psprintf("The step must be between 1 and %d.", range_size));
	}
	if (*p != '\0')
		report_invalid_field(expr_text, field, item, NULL);
	Assert(lo >= 0 && hi < 64); /* must fit in the bitmask */
	for (int n = lo; n <= hi; n += step)
		result->mask |= UINT64CONST(1) << (field == FIELD_WEEKDAY ? n % 7 : n);
}

/* Parse a comma-separated field, scribbling on the input. Raises 22023 if it is invalid. */
static void
parse_field(const char *expr_text, int field, char *value, CronFieldValues *result)
{
	memset(result, 0, sizeof(*result));
	if ((field == FIELD_DAY || field == FIELD_WEEKDAY) && strcmp(value, "?") == 0)
		value[0] = '*';
	result->starts_with_star = value[0] == '*';
	while (value)
	{
		char *comma = strchr(value, ',');

		if (comma)
			*comma = '\0';
		if (*value == '\0')
			report_invalid_field(expr_text, field, "", "The list contains an empty element.");
		parse_item(expr_text, field, value, result);
		value = comma ? comma + 1 : NULL;
	}
}

/* Raise 22023 if the expression can never match, for example February 31. */
static void
check_satisfiable(const char *expr_text, const CronExpr *e)
{
	/*
	 * Every month has a last day. Also, if both day fields are restricted, matching the weekday is
	 * sufficient, and every weekday occurs in every month.
	 */
	if (e->last_day || (!e->any_weekday && !e->any_day))
		return;
	for (int month = 1; month <= 12; month++)
		if ((e->months & (1u << month)) &&
			(e->days & ((UINT64CONST(1) << (day_tab[1][month - 1] + 1)) - 1)))
			return;
	report_invalid_expression(
		expr_text, "The specified day never occurs in the specified month.",
		"Choose a day that exists in that month, or use \"L\" for the last day "
		"of the month.");
}

static void
parse_fields(const char *expr_text, char **words, CronExpr *e)
{
	CronFieldValues sets[NUM_FIELDS];

	for (int i = 0; i < NUM_FIELDS; i++)
		parse_field(expr_text, i, words[i], &sets[i]);
	e->kind = CRON_FIELDS;
	e->minutes = sets[FIELD_MINUTE].mask;
	e->hours = (uint32) sets[FIELD_HOUR].mask;
	e->any_hour = sets[FIELD_HOUR].starts_with_star || e->hours == (1u << HOURS_PER_DAY) - 1;
	e->days = (uint32) sets[FIELD_DAY].mask;
	e->last_day = sets[FIELD_DAY].last_day;
	e->any_day = sets[FIELD_DAY].starts_with_star;
	e->months = (uint32) sets[FIELD_MONTH].mask;
	e->weekdays = (uint32) sets[FIELD_WEEKDAY].mask;
	e->last_weekdays = (uint32) sets[FIELD_WEEKDAY].last_weekday_mask;
	e->any_weekday = sets[FIELD_WEEKDAY].starts_with_star;
	check_satisfiable(expr_text, e);
}

/* Parse a shorthand such as @daily. */
static void
parse_nickname(const char *expr_text, const char *word, CronExpr *e)
{
	static const char *const nicknames[][6] = {
		{"@hourly", "0", "*", "*", "*", "*"},   {"@daily", "0", "0", "*", "*", "*"},
		{"@midnight", "0", "0", "*", "*", "*"}, {"@weekly", "0", "0", "*", "*", "0"},
		{"@monthly", "0", "0", "1", "*", "*"},  {"@yearly", "0", "0", "1", "1", "*"},
		{"@annually", "0", "0", "1", "1", "*"},
	};

	for (int i = 0; i < lengthof(nicknames); i++)
		if (pg_strcasecmp(word, nicknames[i][0]) == 0)
		{
			char *words[NUM_FIELDS];

			for (int f = 0; f < NUM_FIELDS; f++)
				words[f] = pstrdup(nicknames[i][f + 1]);
			parse_fields(expr_text, words, e);
			return;
		}
	report_invalid_expression(
		expr_text, psprintf("The shorthand \"%s\" is not recognized.", word),
		"Use @hourly, @daily, @midnight, @weekly, @monthly, @yearly or @annually.");
}

/* Read a unit and any spaces around it. Returns its length in seconds, or 0 if it is unknown. */
static int
read_unit(const char **p)
{
	static const struct
	{
		const char *names;
		int seconds;
	} units[] = {{" s sec secs second seconds ", 1},
				 {" m min mins minute minutes ", 60},
				 {" h hr hrs hour hours ", 3600}};
	const char *start = *p + strspn(*p, SPACES);
	int length = strspn(start, "abcdefghijklmnopqrstuvwxyz");

	*p = start + length + strspn(start + length, SPACES);
	for (int i = 0; i < lengthof(units); i++)
		if (strstr(units[i].names, psprintf(" %.*s ", length, start)))
			return units[i].seconds;
	return 0;
}

/*
 * Parse the duration that follows "every": numbers with units, as in "5 minutes" or "1h30m", or
 * just a unit. Days are rejected, because a reader would expect them to follow the time zone.
 * PostgreSQL's interval parser is too lenient for this: it reads "second day" as one second.
 */
static void
parse_every_expression(const char *expr_text, const char *duration, CronExpr *e)
{
	const char *const hint = "Use seconds, minutes, or hours, as in \"every 5 minutes\". For a "
							 "daily schedule, use a cron expression such as \"0 3 * * *\".";
	const char *p = asc_tolower(duration, strlen(duration));
	const char *after_unit = p;
	int unit = read_unit(&after_unit);
	double seconds = 0;

	if (unit != 0 && *after_unit == '\0')
		p = psprintf("1 %s", p);
	do
	{
		char *end;
		double count = strtod(p, &end);
		bool is_number = end > p && end == p + strspn(p, "0123456789.");

		p = end;
		if (!is_number || (unit = read_unit(&p)) == 0)
			report_invalid_expression(
				expr_text, "The word \"every\" must be followed by a number and a supported unit.",
				hint);
		seconds += count * unit;
	} while (*p != '\0');
	if (seconds < 1 || seconds > MAX_INTERVAL_SECS || fabs(seconds - rint(seconds)) > 1e-6)
		report_invalid_expression(
			expr_text,
			"The interval must be a whole number of seconds, between 1 second and 366 days.", hint);
	e->interval_secs = (int64) rint(seconds);
	e->kind = CRON_EVERY;
}

/* Is this an interval in pg_cron's syntax, such as "15 seconds" or "1 second"? */
static bool
is_seconds_expression(const char *text)
{
	const char *p = text + strspn(text, SPACES);

	if (!isdigit((unsigned char) *p))
		return false;
	p += strspn(p, "0123456789");
	p += strspn(p, SPACES);
	if (pg_strncasecmp(p, "second", strlen("second")) != 0)
		return false;
	p += strlen("second");
	p += *p == 's' || *p == 'S';
	return p[strspn(p, SPACES)] == '\0';
}

/*
 * Parse a fixed-width number at *p and advance *p past it. Returns -1 if there are too few digits.
 */
static int
read_digits(const char **p, int digits)
{
	int n = 0;

	while (digits-- > 0)
	{
		if (!isdigit((unsigned char) **p))
			return -1;
		n = n * 10 + (*(*p)++ - '0');
	}
	return n;
}

/*
 * Parse an optional trailing UTC offset, such as Z, +01 or +01:30, and set *has_offset to whether
 * there was one. Returns false if the remaining text is anything else.
 */
static bool
parse_utc_offset(const char *p, bool *has_offset, int *seconds)
{
	int sign = *p == '-' ? -1 : 1;
	int hours;
	int minutes = 0;

	*has_offset = *p != '\0';
	*seconds = 0;
	if (*p == '\0' || pg_strcasecmp(p, "Z") == 0)
		return true;
	if (*p != '+' && *p != '-')
		return false;
	p++;
	hours = read_digits(&p, 2);
	if (*p == ':')
		p++;
	if (*p != '\0')
		minutes = read_digits(&p, 2);
	*seconds = sign * (hours * 3600 + minutes * 60);
	return hours >= 0 && hours <= 15 && minutes >= 0 && minutes <= 59 && *p == '\0';
}

/* Parse the words following "at", in the format YYYY-MM-DD HH:MM[:SS[.fraction]][offset]. */
static void
parse_at_expression(const char *expr_text, char **words, int n, CronExpr *e)
{
	const char *p = n > 0 ? words[0] : "";
	int year = read_digits(&p, 4);
	int month = *p == '-' ? (p++, read_digits(&p, 2)) : -1;
	int day = *p == '-' ? (p++, read_digits(&p, 2)) : -1;
	int hour;
	int minute;
	int second = 0;
	int offset = 0;
	bool round_up = false;
	bool ok = true;

	if (n == 1 && toupper((unsigned char) *p) == 'T')
		p++;
	else if (n == 2 && *p == '\0')
		p = words[1];
	else
		ok = false;
	hour = read_digits(&p, 2);
	minute = *p == ':' ? (p++, read_digits(&p, 2)) : -1;
	if (*p == ':')
	{
		second = (p++, read_digits(&p, 2));
		if (*p == '.' && isdigit((unsigned char) p[1]))
			while (isdigit((unsigned char) *++p))
				round_up |= *p != '0'; /* so that the job never starts early */
	}
	ok = ok && year >= 1970 && month >= 1 && month <= 12 && day >= 1 &&
		 day <= day_tab[isleap(year)][month - 1] && hour >= 0 && hour <= 23 && minute >= 0 &&
		 minute <= 59 && second >= 0 && second <= 59 && parse_utc_offset(p, &e->at_is_utc, &offset);
	if (!ok)
		report_invalid_expression(expr_text,
								  "The word \"at\" must be followed by a valid date and time.",
								  "Use the format \"at 2027-01-01 10:00\", or \"at 2027-01-01 "
								  "10:00:00+01:00\" to include a UTC offset.");
	e->kind = CRON_AT;
	e->at_unix_time = (int64) (date2j(year, month, day) - UNIX_EPOCH_JDATE) * SECS_PER_DAY +
					  hour * 3600 + minute * 60 + second + round_up - offset;
}

/* Parse a cron expression into *e. Raises 22023 if it is invalid. */
void
cron_parse(const char *text, CronExpr *e)
{
	char *copy = pstrdup(text);
	char *words[NUM_FIELDS + 1];
	char *save = NULL;
	int n = 0;

	memset(e, 0, sizeof(*e));
	for (char *word = strtok_r(copy, SPACES, &save); word; word = strtok_r(NULL, SPACES, &save))
	{
		if (n <= NUM_FIELDS)
			words[n] = word;
		n++;
	}
	if (n > 0 && pg_strcasecmp(words[0] + (words[0][0] == '@'), "every") == 0)
		parse_every_expression(text, n > 1 ? text + (words[1] - copy) : "", e);
	else if (is_seconds_expression(text))
		parse_every_expression(text, text + strspn(text, SPACES), e);
	else if (n > 0 && pg_strcasecmp(words[0], "at") == 0)
		parse_at_expression(text, words + 1, n - 1, e);
	else if (n == 1 && words[0][0] == '@')
		parse_nickname(text, words[0], e);
	else if (n == NUM_FIELDS)
		parse_fields(text, words, e);
	else
		report_invalid_expression(
			text, psprintf("Expected 5 fields, but found %d.", n),
			n == NUM_FIELDS + 1
				? "The fields are minute, hour, day of month, month, and day of week. "
				  "There is no seconds field; use an interval such as \"every 30 "
				  "seconds\" instead."
				: "The fields are minute, hour, day of month, month, and day of week. "
				  "You can also use forms such as \"@daily\", \"every 5 minutes\", or "
				  "\"at 2027-01-01 10:00\".");
	pfree(copy);
}

/*
 * Parse a time zone given as an offset, such as +03:00, -0530 or UTC+3, into seconds east of UTC.
 * Returns false if the name is not in that form.
 */
static bool
read_zone_offset(const char *name, int *seconds)
{
	const char *digits = "0123456789";
	int hour_digits;
	int minutes = 0;
	int hours = 0;
	char sign;

	if (pg_strncasecmp(name, "UTC", 3) == 0 || pg_strncasecmp(name, "GMT", 3) == 0)
		name += 3;
	sign = *name++;
	if (sign != '+' && sign != '-')
		return false;
	hour_digits = (int) Min(strspn(name, digits), 2);
	for (int i = 0; i < hour_digits; i++)
		hours = 10 * hours + *name++ - '0';
	if (*name != '\0')
	{
		name += *name == ':';
		if (strspn(name, digits) != 2 || name[2] != '\0')
			return false;
		minutes = atoi(name);
	}
	*seconds = (sign == '-' ? -1 : 1) * (hours * SECS_PER_HOUR + minutes * SECS_PER_MINUTE);
	return hour_digits > 0 && hours <= MAX_TZDISP_HOUR && minutes < MINS_PER_HOUR;
}

/*
 * Might PostgreSQL interpret this name as a POSIX time zone specification, in which positive
 * offsets are west of UTC? Every such specification contains a digit, whereas only a handful of
 * IANA zone names do.
 */
static bool
is_posix_zone(const char *name)
{
	static const char *const known[] = {"CST6CDT", "EST5EDT", "Etc/GMT-0", "Etc/GMT0",
										"GMT0",    "MST7MDT", "PST8PDT"};

	if (strpbrk(name, "0123456789") == NULL)
		return false;
	for (int i = 0; i < lengthof(known); i++)
		if (pg_strcasecmp(name, known[i]) == 0)
			return false;
	for (int hours = -14; hours <= 12; hours++)
		if (pg_strcasecmp(name, psprintf("Etc/GMT%+d", hours)) == 0)
			return false;
	return true;
}

/*
 * Look up a time zone by name or by UTC offset, using the ISO 8601 sign convention. Raises 22023 if
 * it is not recognized.
 */
pg_tz *
cron_lookup_timezone(const char *name)
{
	pg_tz *tz = NULL;
	int east;

	if (read_zone_offset(name, &east))
		tz = pg_tzset_offset(-east);
	else if (!is_posix_zone(name))
		tz = pg_tzset(name);
	if (tz == NULL || !pg_tz_acceptable(tz))
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("unrecognized time zone \"%s\"", name),
						errhint("Use a name from pg_timezone_names, such as \"UTC\" or "
								"\"Europe/Berlin\", or an offset such as \"+03:00\".")));
	return tz;
}
