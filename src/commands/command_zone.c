/*-------------------------------------------------------------------------
 *
 * command_zone.c
 *		Refuses a scheduled command whose current_date may not be the date of its schedule.
 *
 * A command runs in its role's time zone, as a session does. Switching to the schedule's zone would
 * change how it compares timestamps without one. Either is wrong for someone, so the user chooses.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "catalog/pg_collation.h"
#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/guc.h"
#include "utils/timestamp.h"

#include "base/clock.h"
#include "cache/spi.h"
#include "commands/command_zone.h"
#include "shmem/shmem.h"

#define SET_ZONE_PATTERN(scope) "\\mset\\s+" scope "\"?time\\s*zone\\M"

static bool
matches(const char *sql, const char *pattern)
{
	return DatumGetBool(DirectFunctionCall2Coll(
		texticregexeq, C_COLLATION_OID, CStringGetTextDatum(sql), CStringGetTextDatum(pattern)));
}

/* Return the zone that the role gets in this database, whatever our own client has chosen. */
static pg_tz *
login_zone(Oid role)
{
	static SpiStatement query = {
		.sql = "SELECT substr(item, 10) FROM pg_db_role_setting, unnest(setconfig) item"
			   " WHERE item ILIKE 'timezone=%' AND setrole IN (0, $1) AND setdatabase IN (0, $2)"
			   " ORDER BY setrole DESC, setdatabase DESC LIMIT 1",
		.expected = SPI_OK_SELECT,
		.nargs = 2,
		.argtypes = {OIDOID, OIDOID}};
	Datum values[] = {ObjectIdGetDatum(role), ObjectIdGetDatum(MyDatabaseId)};
	char server_zone[TZ_STRLEN_MAX + 1];
	SpiScope scope;
	pg_tz *zone;

	SpinLockAcquire(&jobq_shared->launcher_mutex);
	strlcpy(server_zone, jobq_shared->server_zone, sizeof(server_zone));
	SpinLockRelease(&jobq_shared->launcher_mutex);
	spi_begin(&scope);
	if (spi_run(&query, values, NULL) > 0)
		spi_set_option("timezone", spi_text(0, 1));
	else if (server_zone[0] != '\0')
		spi_set_option("timezone", server_zone);
	zone = session_timezone;
	spi_end(&scope);
	return zone;
}

/* Do the zones' offsets differ in the coming year? The answer must not depend on the season. */
static bool
offsets_differ(pg_tz *a, pg_tz *b)
{
	pg_time_t time = timestamptz_to_time_t(clock_now());

	for (int week = 0; week < 53; week++, time += 7 * SECS_PER_DAY)
	{
		long offset = pg_localtime(&time, a)->tm_gmtoff;

		if (offset != pg_localtime(&time, b)->tm_gmtoff)
			return true;
	}
	return false;
}

/*
 * Raise 22023 if the text has current_date and no SET TimeZone, and would run in a zone that
 * differs from its schedule's. SET LOCAL counts only if no COMMIT could end it.
 */
void
command_zone_check(const char *sql, Oid role, pg_tz *schedule_zone)
{
	pg_tz *zone;

	if (!matches(sql, "\\mcurrent_date\\M") || matches(sql, SET_ZONE_PATTERN("(session\\s+)?")) ||
		(matches(sql, SET_ZONE_PATTERN("local\\s+")) && !matches(sql, "\\mcommit\\M")))
		return;
	zone = login_zone(role);
	if (offsets_differ(zone, schedule_zone))
		ereport(
			ERROR,
			(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
			 errmsg("the command uses current_date, but does not run in its schedule's time "
					"zone"),
			 errhint("Start the command with \"SET TimeZone = %s;\" for the schedule's date, or "
					 "with \"SET TimeZone = %s;\" for the one that it would see now.",
					 quote_literal_cstr(pg_get_timezone_name(schedule_zone)),
					 quote_literal_cstr(pg_get_timezone_name(zone)))));
}
