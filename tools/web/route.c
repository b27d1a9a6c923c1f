/*
 * The statements behind the addresses api/NAME. read.sql and change.sql have one statement for each
 * name. Its only parameter $1 is the body of the request, a JSON value. The statement makes the
 * JSON of the answer, so this program reads no JSON, and it never makes SQL from the input.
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
	bool changes;
	char *sql;
} Statement;

static Statement statements[MAX_STATEMENTS];
static int n_statements = 0;

static void
load(const char *file, bool changes)
{
	StatementSource source;

	while (next_statement(&file, &source))
	{
		const char *frame = changes ? CHANGE_FRAME : READ_FRAME;
		char *sql = malloc(strlen(frame) + (size_t) source.length);

		if (!sql || n_statements == MAX_STATEMENTS)
			abort();
		sprintf(sql, frame, source.length, source.sql);
		statements[n_statements++] = (Statement){source, changes, sql};
	}
}

void
route_init(void)
{
	load(file_text("read.sql"), false);
	if (!options.read_only)
		load(file_text("change.sql"), true);
}

static const Statement *
find(const char *name)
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
run(PGconn *conn, const char *sql)
{
	PGresult *result = PQexec(conn, sql);
	bool ok = PQresultStatus(result) == PGRES_COMMAND_OK;

	PQclear(result);
	return ok;
}

/* The result of a statement is one text, which becomes the answer. */
static Answer
answer_result(PGconn *conn, PGresult *result)
{
	if (PQresultStatus(result) != PGRES_TUPLES_OK || PQntuples(result) != 1)
		return answer_database_error(conn, result);
	if (PQgetlength(result, 0, 0) > MAX_ANSWER)
	{
		PQclear(result);
		return answer_error(500, "54000", "The response exceeds the 8 MB limit.", NULL);
	}
	return (Answer){.status = 200,
					.text = PQgetvalue(result, 0, 0),
					.size = (size_t) PQgetlength(result, 0, 0),
					.result = result};
}

static Answer
query(PGconn *conn, const char *sql, const char *body)
{
	return answer_result(conn, PQexecParams(conn, sql, 1, NULL, &body, NULL, NULL, 0));
}

/*
 * Runs a statement that changes nothing. The dashboard repeats it every few seconds, and planning
 * it can take longer than running it. So a session prepares it once.
 */
static Answer
look(Session *session, const Statement *s, const char *body)
{
	PGconn *conn = session_connection(session);
	bool *prepared = session_has_prepared(session, (int) (s - statements));

	if (!*prepared)
	{
		PGresult *result = PQprepare(conn, s->source.name, s->sql, 1, NULL);

		if (PQresultStatus(result) != PGRES_COMMAND_OK)
			return answer_database_error(conn, result);
		PQclear(result);
		*prepared = true;
	}
	return answer_result(conn, PQexecPrepared(conn, s->source.name, 1, &body, NULL, NULL, 0));
}

/*
 * Commits a change. If the connection breaks meanwhile, the change may have been made or not, and
 * the answer says so.
 */
static Answer
commit(PGconn *conn, Answer answer)
{
	PGresult *result = PQexec(conn, "COMMIT");

	if (PQresultStatus(result) == PGRES_COMMAND_OK && strcmp(PQcmdStatus(result), "COMMIT") == 0)
	{
		PQclear(result);
		return answer;
	}
	answer_free(&answer);
	if (PQstatus(conn) == CONNECTION_OK)
		return answer_database_error(conn, result);
	PQclear(result);
	return answer_error(
		503, "08007",
		"The database connection was lost. The change may or may not have been applied.",
		"Sign in again and check whether it took effect.");
}

/* If the connection ended before the COMMIT, the server has rolled the change back. */
static Answer
not_changed(PGconn *conn, Answer answer)
{
	if (PQstatus(conn) == CONNECTION_OK)
		return answer;
	answer_free(&answer);
	return answer_error(503, "08006", "The database connection was lost. Nothing was changed.",
						"Sign in again.");
}

/*
 * Runs a change in a transaction of its own and logs it, without the payload. The functions of jobq
 * choose their plans as in any other session.
 */
static Answer
change(Session *session, const Statement *s, const char *body)
{
	PGconn *conn = session_connection(session);
	Answer arguments;
	Answer answer;

	if (!run(conn, "BEGIN READ WRITE; SET LOCAL plan_cache_mode TO DEFAULT"))
		return not_changed(conn, answer_database_error(conn, NULL));
	arguments = query(conn, AUDIT_SQL, body);
	answer = arguments;
	if (arguments.status == 200)
		answer = query(conn, s->sql, body);
	if (answer.status == 200)
		answer = commit(conn, answer);
	else
	{
		run(conn, "ROLLBACK");
		answer = not_changed(conn, answer);
	}
	log_request(session_role(session), session_address(session), s->source.name, answer.status,
				arguments.status == 200 ? arguments.text : "invalid");
	if (arguments.status == 200)
		answer_free(&arguments);
	return answer;
}

/* Ends the session if its connection is lost, because there is no password to connect again. */
static Answer
finish(Session *session, Answer answer, double started)
{
	answer.milliseconds = milliseconds_now() - started;
	if (PQstatus(session_connection(session)) != CONNECTION_OK)
		session_end(session);
	return answer;
}

Answer
route_call(Session *session, const char *name, const char *body)
{
	const Statement *s = find(name);
	double started = milliseconds_now();

	if (!s)
		return answer_error(404, "42704", "Unknown API endpoint.", NULL);
	if (s->changes)
		return finish(session, change(session, s, body), started);
	return finish(session, look(session, s, body), started);
}

/*
 * Returns who has signed in, the token for the next requests, and the functions with the privileges
 * that they need.
 */
Answer
route_me(Session *session)
{
	double started = milliseconds_now();
	Answer who = query(session_connection(session), find("me")->sql, "null");
	size_t size = who.size + 200;
	char *text;
	char *p;

	if (who.status != 200)
		return finish(session, who, started);
	for (int i = 0; i < n_statements; i++)
		size += strlen(statements[i].source.name) + strlen(statements[i].source.privilege) + 8;
	text = malloc(size);
	if (text)
	{
		p = text + sprintf(text, "{\"token\":\"%s\",\"needs\":{", session_token(session));
		for (int i = 0; i < n_statements; i++)
			p += sprintf(p, "%s\"%s\":\"%s\"", i ? "," : "", statements[i].source.name,
						 statements[i].source.privilege);
		sprintf(p, "},\"who\":%s}", who.text);
	}
	answer_free(&who);
	return finish(session, answer_text(200, text), started);
}
