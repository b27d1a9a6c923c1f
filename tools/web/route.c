/*
 * API dispatch. A request for api/NAME runs the statement with that name in read.sql or change.sql,
 * passing the JSON request body as $1. The statement also builds the JSON response, so this program
 * never parses JSON or constructs SQL from user input.
 */
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "web.h"

typedef struct Statement
{
	StatementSource source;
	bool is_write;
	char *sql;
} Statement;

static Statement statements[MAX_STATEMENTS];
static int n_statements = 0;

static void
load_statements(const char *file, bool is_write)
{
	StatementSource source;

	while (next_statement(&file, &source))
	{
		char *sql = malloc(wrapped_statement_size(&source));

		if (!sql || n_statements == MAX_STATEMENTS)
			abort();
		wrap_statement(sql, &source, is_write);
		statements[n_statements++] = (Statement) {source, is_write, sql};
	}
}

void
route_init(void)
{
	load_statements(file_text("read.sql"), false);
	if (!options.read_only)
		load_statements(file_text("change.sql"), true);
}

static const Statement *
find_statement(const char *name)
{
	for (int i = 0; i < n_statements; i++)
	{
		if (strcmp(statements[i].source.name, name) == 0)
			return &statements[i];
	}
	return NULL;
}

static double
milliseconds_now(void)
{
	struct timespec now;

	clock_gettime(CLOCK_MONOTONIC, &now);
	return (double) now.tv_sec * 1e3 + (double) now.tv_nsec / 1e6;
}

static bool
exec_command(PGconn *conn, const char *sql)
{
	PGresult *result = PQexec(conn, sql);
	bool ok = PQresultStatus(result) == PGRES_COMMAND_OK;

	PQclear(result);
	return ok;
}

/* Convert a query result, which should be a single text value, into a response. */
static Response
result_response(PGconn *conn, PGresult *result)
{
	if (PQresultStatus(result) != PGRES_TUPLES_OK || PQntuples(result) != 1)
		return database_error_response(conn, result);
	if (PQgetlength(result, 0, 0) > MAX_RESPONSE_SIZE)
	{
		PQclear(result);
		return error_response(500, "54000", "The response exceeds the 8 MB limit.", NULL);
	}
	return (Response) {.status = 200,
					   .text = PQgetvalue(result, 0, 0),
					   .size = (size_t) PQgetlength(result, 0, 0),
					   .result = result};
}

static Response
exec_query(PGconn *conn, const char *sql, const char *body)
{
	return result_response(conn, PQexecParams(conn, sql, 1, NULL, &body, NULL, NULL, 0));
}

/*
 * Run a read statement. The dashboard polls these every few seconds, and planning can take longer
 * than execution, so we prepare each statement once per session.
 */
static Response
exec_read(Session *session, const Statement *s, const char *body)
{
	PGconn *conn = session_connection(session);
	bool *prepared = session_prepared_flag(session, (int) (s - statements));

	if (!*prepared)
	{
		PGresult *result = PQprepare(conn, s->source.name, s->sql, 1, NULL);

		if (PQresultStatus(result) != PGRES_COMMAND_OK)
			return database_error_response(conn, result);
		PQclear(result);
		*prepared = true;
	}
	return result_response(conn, PQexecPrepared(conn, s->source.name, 1, &body, NULL, NULL, 0));
}

/*
 * Commit a change, and return response on success. If the connection is lost during COMMIT, report
 * that the outcome is unknown.
 */
static Response
commit_change(PGconn *conn, Response response)
{
	PGresult *result = PQexec(conn, "COMMIT");

	if (PQresultStatus(result) == PGRES_COMMAND_OK && strcmp(PQcmdStatus(result), "COMMIT") == 0)
	{
		PQclear(result);
		return response;
	}
	response_free(&response);
	if (PQstatus(conn) == CONNECTION_OK)
		return database_error_response(conn, result);
	PQclear(result);
	return error_response(
		503, "08007",
		"The database connection was lost. The change may or may not have been applied.",
		"Sign in again and check whether it took effect.");
}

/* If the connection was lost before COMMIT, the change was rolled back, so report that instead. */
static Response
rolled_back_response(PGconn *conn, Response response)
{
	if (PQstatus(conn) == CONNECTION_OK)
		return response;
	response_free(&response);
	return error_response(503, "08006", "The database connection was lost. Nothing was changed.",
						  "Sign in again.");
}

/*
 * Run a write statement in its own transaction and record it in the audit log, minus the payload.
 * We reset plan_cache_mode so that jobq's functions are planned as in any other session.
 */
static Response
exec_change(Session *session, const Statement *s, const char *body)
{
	PGconn *conn = session_connection(session);
	Response arguments;
	Response response;

	if (!exec_command(conn, "BEGIN READ WRITE; SET LOCAL plan_cache_mode TO DEFAULT"))
		return rolled_back_response(conn, database_error_response(conn, NULL));
	arguments = exec_query(conn, AUDIT_SQL, body);
	response = arguments;
	if (arguments.status == 200)
		response = exec_query(conn, s->sql, body);
	if (response.status == 200)
		response = commit_change(conn, response);
	else
	{
		exec_command(conn, "ROLLBACK");
		response = rolled_back_response(conn, response);
	}
	log_request(session_role(session), session_address(session), s->source.name, response.status,
				arguments.status == 200 ? arguments.text : "invalid");
	if (arguments.status == 200)
		response_free(&arguments);
	return response;
}

/*
 * Record the time spent in the database. If the connection was lost, close the session, since we
 * don't keep the password and can't reconnect.
 */
static Response
finish_request(Session *session, Response response, double started)
{
	response.database_ms = milliseconds_now() - started;
	if (PQstatus(session_connection(session)) != CONNECTION_OK)
		session_close(session);
	return response;
}

Response
route_call(Session *session, const char *name, const char *body)
{
	const Statement *s = find_statement(name);
	double started = milliseconds_now();

	if (!s)
		return error_response(404, "42704", "Unknown API endpoint.", NULL);
	if (s->is_write)
		return finish_request(session, exec_change(session, s, body), started);
	return finish_request(session, exec_read(session, s, body), started);
}

/*
 * Describe the session: the signed-in user, the token to send with later requests, and the
 * available statements with their required privileges.
 */
Response
route_session_info(Session *session)
{
	double started = milliseconds_now();
	Response info = exec_query(session_connection(session), find_statement("me")->sql, "null");
	size_t size = info.size + 200;
	char *text;
	char *p;

	if (info.status != 200)
		return finish_request(session, info, started);
	for (int i = 0; i < n_statements; i++)
		size += strlen(statements[i].source.name) + strlen(statements[i].source.privilege) + 8;
	text = malloc(size);
	if (text)
	{
		p = text + sprintf(text, "{\"token\":\"%s\",\"needs\":{", session_token(session));
		for (int i = 0; i < n_statements; i++)
			p += sprintf(p, "%s\"%s\":\"%s\"", i ? "," : "", statements[i].source.name,
						 statements[i].source.privilege);
		sprintf(p, "},\"who\":%s}", info.text);
	}
	response_free(&info);
	return finish_request(session, text_response(200, text), started);
}
