/*
 * How the dashboard is served: its headers, settings, statement format and HTTP statuses.
 *
 * jobq-web applies these rules itself. The extension passes them to the client libraries through
 * jobq._dashboard(), so a mounted dashboard behaves the same way.
 */
#ifndef JOBQ_WEB_PROTOCOL_H
#define JOBQ_WEB_PROTOCOL_H

#include <stdbool.h>
#include <stdio.h>
#include <string.h>

#define MAX_RESPONSE_SIZE (8 * 1024 * 1024)

static const char *const security_headers[][2] = {
	{"Content-Security-Policy",
	 "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; "
	 "form-action 'self'; base-uri 'none'; frame-ancestors 'none'; "
	 "require-trusted-types-for 'script'; trusted-types 'none'"},
	{"X-Content-Type-Options", "nosniff"},
	{"Referrer-Policy", "no-referrer"},
	{"Cross-Origin-Opener-Policy", "same-origin"},
	{"Cross-Origin-Resource-Policy", "same-origin"}};

/* HTTP statuses by SQLSTATE prefix. The prefixes must not overlap. The default status is 500. */
static const struct
{
	const char *prefix;
	int status;
} error_statuses[] = {{"22", 400},    {"JQ004", 400}, {"28", 401},    {"42501", 403},
					  {"25006", 403}, {"42704", 404}, {"55000", 409}, {"42710", 409},
					  {"55006", 409}, {"08", 503},    {"53", 503},    {"57P0", 503},
					  {"57014", 504}, {"55P03", 504}, {"40", 504}};

/* VALUES rows with the settings that every statement needs. $1 is 'shown' or 'hidden'. */
#define COMMON_SETTINGS                                                         \
	"('search_path', ''), ('statement_timeout', '5s'), ('lock_timeout', '2s')," \
	" ('jobq.commit_timeout', '2s'), ('datestyle', 'ISO'), ('jit', 'off'),"     \
	" ('client_encoding', 'UTF8'), ('jobq_web.payloads', $1::pg_catalog.text)"

/*
 * A FROM item that provides the request body, $1, as api.body.
 *
 * Some drivers paste parameters into the SQL text. The server would then parse the body once for
 * each $1, and the planner would evaluate expressions on it before CHECK_NUMBERS has run. So this
 * is the only place that uses $1, and OFFSET 0 hides its value from the planner.
 */
#define REQUEST_SQL "(SELECT $1::jsonb OFFSET 0) api (body)"

/*
 * A condition that raises 22P02 if the request body has a very long number. jsonb expands 1e100000
 * when it is converted to text, so a small request could otherwise use gigabytes.
 */
#define CHECK_NUMBERS                                                              \
	"(SELECT (left(n::text, 30) || '...')::numeric"                                \
	" FROM jsonb_path_query(api.body, 'strict $.** ? (@.type() == \"number\")') n" \
	" WHERE length(n::text) > 30 LIMIT 1) IS NULL"

/* Validate a write request's arguments and return them, minus the payload, for the audit log. */
#define AUDIT_SQL "SELECT (api.body - 'payload')::text FROM " REQUEST_SQL " WHERE " CHECK_NUMBERS

/* The text before and after a statement that makes it return the whole response as JSON. */
#define READ_PREFIX                                                                               \
	"SELECT (SELECT pg_catalog.json_build_object('at', pg_catalog.statement_timestamp(), 'rows'," \
	" coalesce(pg_catalog.json_agg(r), '[]'))::text FROM ("
#define READ_SUFFIX "\n) r) FROM " REQUEST_SQL " WHERE " CHECK_NUMBERS
#define CHANGE_PREFIX                                                                 \
	"SELECT pg_catalog.json_build_object('result', r.result)::text FROM " REQUEST_SQL \
	", LATERAL (SELECT * FROM ("
#define CHANGE_SUFFIX "\n) s OFFSET 0) r"

/* A statement in read.sql or change.sql. */
typedef struct StatementSource
{
	char name[40];
	char privilege[40];
	const char *sql; /* points into the file, and is not null-terminated */
	int length;
} StatementSource;

/*
 * Parse the next statement and advance *position past it. Returns false if there are no more. A
 * statement starts with a "--- NAME PRIVILEGE" line and has no terminating semicolon.
 */
static inline bool
next_statement(const char **position, StatementSource *statement)
{
	const char *start = strstr(*position, "\n--- ");
	const char *end;
	int header_length;

	if (!start || sscanf(start, "\n--- %39s %39s%n", statement->name, statement->privilege,
						 &header_length) != 2)
		return false;
	statement->sql = start + header_length;
	end = strstr(statement->sql, "\n--- ");
	*position = end ? end : start + strlen(start);
	statement->length = (int) (*position - statement->sql);
	return true;
}

/* The buffer size for wrap_statement(), whose replacements are less than twice as long. */
static inline size_t
wrapped_statement_size(const StatementSource *statement)
{
	return 2 * (size_t) statement->length +
		   sizeof(READ_PREFIX READ_SUFFIX CHANGE_PREFIX CHANGE_SUFFIX);
}

/*
 * Write the SQL that serves a statement, replacing each $1::jsonb with api.body.
 *
 * "$1::jsonb ->> 'key'" becomes a subquery. Otherwise, a filter on it couldn't be pushed through a
 * view's security barrier to use an index, because the operator is not leakproof.
 */
static inline void
wrap_statement(char *buffer, const StatementSource *statement, bool is_write)
{
	static const char parameter[] = "$1::jsonb";
	const char *position = statement->sql;

	buffer += sprintf(buffer, "%s", is_write ? CHANGE_PREFIX : READ_PREFIX);
	while (position < statement->sql + statement->length)
	{
		int length = 0;

		if (strncmp(position, parameter, strlen(parameter)) != 0)
		{
			*buffer++ = *position++;
			continue;
		}
		position += strlen(parameter);
		if (sscanf(position, " ->> '%*[^']'%n", &length) != EOF && length > 0)
			buffer += sprintf(buffer, "(SELECT api.body%.*s)", length, position);
		else
			buffer += sprintf(buffer, "api.body");
		position += length;
	}
	sprintf(buffer, "%s", is_write ? CHANGE_SUFFIX : READ_SUFFIX);
}

/* Return the media type for a file name, or NULL if the file must not be served. */
static inline const char *
media_type(const char *name)
{
	static const char *const types[][2] = {{".html", "text/html; charset=utf-8"},
										   {".css", "text/css; charset=utf-8"},
										   {".js", "text/javascript; charset=utf-8"},
										   {".svg", "image/svg+xml"}};
	const char *suffix = strrchr(name, '.');

	for (size_t i = 0; suffix && i < sizeof(types) / sizeof(types[0]); i++)
	{
		if (strcmp(suffix, types[i][0]) == 0)
			return types[i][1];
	}
	return NULL;
}

#endif
