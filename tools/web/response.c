/*
 * Answers to requests, and how an error of the database becomes one. The browser gets the words of
 * the server, because they say more than ours could.
 */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "web.h"

/* Takes ownership of the text. */
Response
text_response(int status, char *text)
{
	return (Response){.status = text ? status : 500, .text = text, .size = text ? strlen(text) : 0};
}

/* Returns the text as a JSON string, in memory of malloc(). The text is UTF-8. */
char *
json_string(const char *text)
{
	char *json = malloc(strlen(text) * 6 + 3);
	char *p = json;

	if (!json)
		return NULL;
	*p++ = '"';
	for (; *text; text++)
	{
		unsigned char c = (unsigned char) *text;

		if (c == '"' || c == '\\')
		{
			*p++ = '\\';
			*p++ = (char) c;
		}
		else if (c < 0x20)
			p += sprintf(p, "\\u%04x", c);
		else
			*p++ = (char) c;
	}
	*p++ = '"';
	*p = '\0';
	return json;
}

static char *
error_json(const char *code, const char *message, const char *detail, const char *hint)
{
	const char *fields[] = {code, message, detail, hint};
	const char *names[] = {"{\"code\":", ",\"message\":", ",\"detail\":", ",\"hint\":"};
	char *json[4] = {NULL};
	size_t size = 64;
	char *text;

	for (int i = 0; i < 4; i++)
	{
		if (fields[i])
			json[i] = json_string(fields[i]);
		size += json[i] ? strlen(json[i]) : 4;
	}
	text = malloc(size);
	if (text)
	{
		text[0] = '\0';
		for (int i = 0; i < 4; i++)
			strcat(strcat(text, names[i]), json[i] ? json[i] : "null");
		strcat(text, "}");
	}
	for (int i = 0; i < 4; i++)
		free(json[i]);
	return text;
}

Response
error_response(int status, const char *code, const char *message, const char *hint)
{
	return text_response(status, error_json(code, message, NULL, hint));
}

/* The HTTP status for a SQLSTATE. A state of two characters stands for its whole class. */
static int
http_status_for_sqlstate(const char *code)
{
	for (size_t i = 0; i < sizeof(error_statuses) / sizeof(error_statuses[0]); i++)
	{
		if (strncmp(code, error_statuses[i].prefix, strlen(error_statuses[i].prefix)) == 0)
			return error_statuses[i].status;
	}
	return 500;
}

/* Describes the error of a result, or of the connection if there is no result. Frees the result. */
Response
database_error_response(PGconn *conn, PGresult *result)
{
	const char *code = result ? PQresultErrorField(result, PG_DIAG_SQLSTATE) : NULL;
	const char *message = result ? PQresultErrorField(result, PG_DIAG_MESSAGE_PRIMARY) : NULL;
	const char *detail = result ? PQresultErrorField(result, PG_DIAG_MESSAGE_DETAIL) : NULL;
	Response response;

	if (options.no_payloads)
		detail = NULL; /* it can quote a row */
	if (!code)
		code = PQstatus(conn) == CONNECTION_OK ? "XX000" : "08006";
	if (!message)
		message = PQerrorMessage(conn);
	response =
		text_response(http_status_for_sqlstate(code),
					  error_json(code, message, detail,
								 result ? PQresultErrorField(result, PG_DIAG_MESSAGE_HINT) : NULL));
	PQclear(result);
	return response;
}

void
response_free(Response *response)
{
	if (response->result)
		PQclear(response->result);
	else
		free(response->text);
	response->result = NULL;
	response->text = NULL;
}
