/*-------------------------------------------------------------------------
 *
 * dashboard.c
 *		The dashboard's files and statements, for the client libraries to serve.
 *
 * They are compiled in from tools/web, so there is no table to tamper with, and update scripts need
 * no copy of them. Libraries look up a route for every request instead of caching it, so they never
 * serve an old version. tools/web/README.md describes the protocol.
 *
 * Routes are ASCII and contents are bytea, which makes both valid in every database encoding.
 *
 *-------------------------------------------------------------------------
 */
#include "postgres.h"

#include "common/hashfn.h"
#include "funcapi.h"
#include "utils/builtins.h"
#include "utils/json.h"
#include "utils/tuplestore.h"

#include "base/result.h"
#include "cache/installation.h"
#include "tools/web/protocol.h"

/* Increase this if existing libraries could no longer serve the routes correctly. */
#define DASHBOARD_PROTOCOL 1

/* Applies the settings until the transaction finishes. $2 is the viewer's time zone. */
#define SETTINGS_SQL(more)                                                               \
	"SELECT pg_catalog.count(pg_catalog.set_config(name, value, true))::pg_catalog.text" \
	" FROM (VALUES " COMMON_SETTINGS ", ('TimeZone', $2::pg_catalog.text)" more          \
	") s (name, value)"
#define READ_SETTINGS ", ('transaction_read_only', 'on'), ('plan_cache_mode', 'force_generic_plan')"

static const struct
{
	const char *name;
	const char *text;
} files[] = {
#include "dashboard_files.inc"
};

PG_FUNCTION_INFO_V1(jobq_dashboard);

static const char *
file_text(const char *name)
{
	for (int i = 0; i < lengthof(files); i++)
	{
		if (strcmp(files[i].name, name) == 0)
			return files[i].text;
	}
	elog(ERROR, "dashboard file \"%s\" is missing", name);
}

/* Appends a key to an unfinished JSON object. The key must not need escaping. */
static void
append_key(StringInfo json, const char *key)
{
	appendStringInfo(json, "%s\"%s\":", json->data[json->len - 1] == '{' ? "" : ",", key);
}

static void
append_member(StringInfo json, const char *key, const char *value)
{
	append_key(json, key);
	escape_json(json, value);
}

/* Starts a route's JSON object. Without an etag, browsers must not store the response. */
static StringInfo
begin_route(const char *access, const char *type, const char *etag)
{
	StringInfo route = makeStringInfo();

	appendStringInfo(route, "{\"protocol\":%d,\"access\":\"%s\",\"headers\":{", DASHBOARD_PROTOCOL,
					 access);
	for (int i = 0; i < lengthof(security_headers); i++)
		append_member(route, security_headers[i][0], security_headers[i][1]);
	append_member(route, "Content-Type", type);
	append_member(route, "Cache-Control", etag ? "private, no-cache" : "no-store");
	if (etag)
		append_member(route, "ETag", etag);
	appendStringInfoChar(route, '}');
	return route;
}

/* Adds a result row. route is a JSON object that still lacks its closing brace. */
static void
put_route(ReturnSetInfo *result, const char *path, const char *route, const char *content)
{
	/* bytea has the same representation as text. */
	Datum values[] = {CStringGetTextDatum(path), CStringGetTextDatum(psprintf("%s}", route)),
					  CStringGetTextDatum(content)};
	bool nulls[lengthof(values)] = {0};

	tuplestore_putvalues(result->setResult, result->setDesc, values, nulls);
	pfree(DatumGetPointer(values[2]));
}

static void
put_file(ReturnSetInfo *result, const char *name, const char *content)
{
	const char *html = strcmp(name, "index.html") == 0 ? strstr(content, "<html") : NULL;
	char *etag;

	/* This attribute tells the page that the application handles signing in. */
	if (html)
		content = psprintf("%.*s<html data-mounted%s", (int) (html - content), content,
						   html + strlen("<html"));
	etag = psprintf("\"" UINT64_FORMAT "\"",
					hash_bytes_extended((const unsigned char *) content, strlen(content), 0));
	put_route(result, name, begin_route("read", media_type(name), etag)->data, content);
}

static void
append_privileges(StringInfo json, const char *file)
{
	StatementSource statement;

	for (const char *position = file_text(file); next_statement(&position, &statement);)
		append_member(json, statement.name, statement.privilege);
}

/* Returns the route with each access level's statements added, and the privileges they need. */
static char *
with_needs(const char *route)
{
	StringInfo json = makeStringInfo();

	appendStringInfo(json, "%s,\"needs\":{\"read\":{", route);
	append_privileges(json, "read.sql");
	appendStringInfoString(json, "},\"write\":{");
	append_privileges(json, "read.sql");
	append_privileges(json, "change.sql");
	appendStringInfoString(json, "}}");
	return json->data;
}

static void
put_statements(ReturnSetInfo *result, const char *file, bool changes)
{
	StringInfo route = begin_route(changes ? "write" : "read", "application/json", NULL);
	StatementSource statement;

	append_member(route, "settings", changes ? SETTINGS_SQL("") : SETTINGS_SQL(READ_SETTINGS));
	if (changes)
		append_member(route, "audit", AUDIT_SQL);
	appendStringInfo(route, ",\"maxResponse\":%d,\"statuses\":{", MAX_RESPONSE_SIZE);
	for (int i = 0; i < lengthof(error_statuses); i++)
	{
		append_key(route, error_statuses[i].prefix);
		appendStringInfo(route, "%d", error_statuses[i].status);
	}
	appendStringInfoChar(route, '}');

	for (const char *position = file_text(file); next_statement(&position, &statement);)
		put_route(result, psprintf("api/%s", statement.name),
				  strcmp(statement.name, "me") == 0 ? with_needs(route->data) : route->data,
				  psprintf(changes ? CHANGE_WRAPPER_SQL : READ_WRAPPER_SQL, statement.length,
						   statement.sql));
}

/* jobq._dashboard(): needs no privilege, because the result is part of jobq's source code. */
Datum
jobq_dashboard(PG_FUNCTION_ARGS)
{
	ReturnSetInfo *result = (ReturnSetInfo *) fcinfo->resultinfo;

	call_check("_dashboard", CALL_READS);
	result_begin(fcinfo);
	for (int i = 0; i < lengthof(files); i++)
	{
		if (media_type(files[i].name))
			put_file(result, files[i].name, files[i].text);
	}
	put_statements(result, "read.sql", false);
	put_statements(result, "change.sql", true);
	return (Datum) 0;
}
