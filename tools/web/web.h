/*
 * What the files of jobq-web share. Each request has its own thread, so any function may wait.
 */
#ifndef JOBQ_WEB_H
#define JOBQ_WEB_H

#include <stdbool.h>
#include <stddef.h>
#include <time.h>

#include <libpq-fe.h>

#include "protocol.h"

#define MAX_SESSIONS 32
#define MAX_CONNECTIONS 256 /* a browser opens up to six */
#define MAX_STATEMENTS 100
#define MAX_BODY (1024 * 1024)
#define MAX_ANONYMOUS_BODY 4096
#define MAX_HOSTS 16
#define NAME_SIZE 64       /* of an address or a role, with the final zero */
#define SECRET_HEX_SIZE 65 /* 256 random bits in hexadecimal, and the final zero */

/* main.c */
typedef struct Options
{
	const char *connect; /* connection string. Only the link on the terminal uses its role */
	const char *listen;
	int port;
	const char *hosts[MAX_HOSTS]; /* names of this server, besides localhost and addresses */
	const char *proxy; /* addresses of a reverse proxy with TLS in front of this server, or NULL */
	const char *cert;
	const char *key;
	bool read_only;
	bool no_payloads;
	bool print_link; /* on stdout, even if this is no terminal */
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
 * response.c: what a request returns. The text belongs to the result if there is one. Otherwise, it
 * was allocated with malloc().
 */
typedef struct Response
{
	int status;
	char *text;
	size_t size;
	PGresult *result;
	double database_ms; /* time that the database needed */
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

/* client.c: a client is a connection to this server. */
typedef struct Client Client;

typedef enum ClientActivity
{
	ACTIVITY_IDLE,
	ACTIVITY_SIGN_IN, /* counts for an address */
	ACTIVITY_API_CALL /* counts for a role */
} ClientActivity;

extern Client *client_connected(int fd, const char *address);
extern void client_closed(Client *client);
extern bool client_begin_activity(Client *client, ClientActivity activity, const char *owner);
extern void client_end_activity(Client *client);

/* log.c */
extern void log_request(const char *role, const char *address, const char *function, int status,
						const char *arguments);

/* session.c: a session is a connection to the database as the role that has signed in. */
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
