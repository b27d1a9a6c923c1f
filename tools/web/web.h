/*
 * Shared declarations for jobq-web. Each connection has its own thread, so any function may block.
 */
#ifndef JOBQ_WEB_H
#define JOBQ_WEB_H

#include <stdbool.h>
#include <stddef.h>
#include <time.h>

#include <libpq-fe.h>

#include "protocol.h"

#define MAX_SESSIONS 32
#define MAX_CONNECTIONS 256 /* each browser opens up to six */
#define MAX_STATEMENTS 100
#define MAX_BODY (1024 * 1024)
#define MAX_ANONYMOUS_BODY 4096
#define MAX_HOSTS 16
#define NAME_SIZE 64       /* buffer size for an IP address or role name */
#define SECRET_HEX_SIZE 65 /* 256 random bits in hex, plus a null terminator */

/* main.c */
typedef struct Options
{
	const char *connect; /* connection string; its user applies only to the sign-in link */
	const char *listen;
	int port;
	const char *hosts[MAX_HOSTS]; /* allowed host names, besides localhost and IP addresses */
	const char *proxy;            /* address or network of the trusted TLS reverse proxy, or NULL */
	const char *cert;
	const char *key;
	bool read_only;
	bool no_payloads;
	bool print_link; /* print the sign-in link even if stdout is not a terminal */
} Options;

extern Options options;

/* files.c */
typedef struct EmbeddedFile
{
	const char *name;
	const char *text;
	const char *type;
	char etag[20];
} EmbeddedFile;

extern void files_init(void);
extern const char *file_text(const char *name);
extern const EmbeddedFile *file_for_url(const char *path);

/*
 * response.c
 *
 * An HTTP response. If result is set, text points into it. Otherwise, text is malloc'd.
 */
typedef struct Response
{
	int status;
	char *text;
	size_t size;
	PGresult *result;
	double database_ms; /* time spent in the database */
} Response;

extern Response text_response(int status, char *text);
extern Response error_response(int status, const char *code, const char *message, const char *hint);
extern Response database_error_response(PGconn *conn, PGresult *result);
extern char *json_string(const char *text);
extern void response_free(Response *response);

/* address.c */
extern bool address_is_network(const char *network);
extern bool address_is_proxy(const char *address);
extern bool address_normalize(const char *text, char address[NAME_SIZE]);
extern void address_limit_key(const char *address, char address_key[NAME_SIZE]);
extern bool address_is_allowed_host(const char *host);

/* client.c: a Client represents one HTTP connection. */
typedef struct Client Client;

typedef enum ClientActivity
{
	ACTIVITY_IDLE,
	ACTIVITY_SIGN_IN, /* limited per IP address */
	ACTIVITY_API_CALL /* limited per role */
} ClientActivity;

extern Client *client_connected(int fd, const char *address);
extern void client_closed(Client *client);
extern bool client_begin_activity(Client *client, ClientActivity activity, const char *owner);
extern void client_end_activity(Client *client);

/* log.c */
extern void log_request(const char *role, const char *address, const char *function, int status,
						const char *arguments);

/* session.c: a Session holds a signed-in user's database connection. */
typedef struct Session Session;

extern void secure_zero(void *secret, size_t size);
extern void sessions_init(void);
extern Session *session_open(const char *role, const char *password, const char *zone,
							 const char *address, Response *error);
extern const char *session_make_link(void);
extern Session *session_open_link(const char *secret, const char *zone, const char *address,
								  Response *error);
extern bool session_find_role(const char *cookie, char role[NAME_SIZE]);
extern Session *session_acquire(const char *cookie);
extern bool session_is_duplicate_request(Session *session, const char *key);
extern void session_release(Session *session);
extern void session_close(Session *session);
extern void sessions_close_idle(void);
extern void sessions_close_all(void);
extern PGconn *session_connection(Session *session);
extern bool *session_prepared_flag(Session *session, int statement);
extern const char *session_cookie(const Session *session);
extern bool session_token_matches(const Session *session, const char *token);
extern const char *session_token(const Session *session);
extern const char *session_role(const Session *session);
extern const char *session_address(const Session *session);

/* route.c */
extern void route_init(void);
extern Response route_call(Session *session, const char *name, const char *body);
extern Response route_session_info(Session *session);

/* http.c */
extern struct MHD_Daemon *http_start(void);

#endif
