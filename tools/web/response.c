/*
 * Construction of HTTP responses, including error responses. Database errors are passed to the
 * browser verbatim, since they are more specific than anything we could write here.
 */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "web.h"

/*
 * Build a response, taking ownership of the malloc'd text. NULL (out of memory) results in a 500.
 */
Response
text_response(int status, char *text)
{
	return (Response) {
		.status = text ? status : 500, .text = text, .size = text ? strlen(text) : 0};
}

/* Quote UTF-8 text as a JSON string. The result is malloc'd, or NULL if out of memory. */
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

/* Map a SQLSTATE to an HTTP status. A two-character prefix matches an entire error class. */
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

/* Build a response from result's error, or from conn's if result is NULL. Frees result. */
Response
database_error_response(PGconn *conn, PGresult *result)
{
	const char *code = result ? PQresultErrorField(result, PG_DIAG_SQLSTATE) : NULL;
	const char *message = result ? PQresultErrorField(result, PG_DIAG_MESSAGE_PRIMARY) : NULL;
	const char *detail = result ? PQresultErrorField(result, PG_DIAG_MESSAGE_DETAIL) : NULL;
	Response response;

	if (options.no_payloads)
		detail = NULL; /* it might contain row data */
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
