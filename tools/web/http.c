/*
 * The HTTP server: request validation, dispatch and response headers. libmicrohttpd runs one thread
 * per connection.
 */
#include <arpa/inet.h>
#include <netdb.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sys/socket.h>
#include <unistd.h>

#include <microhttpd.h>

#include "web.h"

#define MAX_HEADERS (32 * 1024)
#define FAILED_SIGN_IN_DELAY_SECONDS 2 /* slows down password guessing */
#define TOKEN_HEADER "Jobq-Token"

/* Per-request state, which accumulates the body as it arrives. */
typedef struct Request
{
	char *body;
	size_t size;
	size_t capacity;
} Request;

static enum MHD_Result
queue_response(struct MHD_Connection *connection, int status, struct MHD_Response *mhd_response)
{
	enum MHD_Result sent;

	for (size_t i = 0; i < sizeof(security_headers) / sizeof(security_headers[0]); i++)
		MHD_add_response_header(mhd_response, security_headers[i][0], security_headers[i][1]);
	sent = MHD_queue_response(connection, (unsigned int) status, mhd_response);
	MHD_destroy_response(mhd_response);
	return sent;
}

static void
free_response_callback(void *response)
{
	response_free(response);
	free(response);
}

/*
 * Wrap a Response for libmicrohttpd without copying its text, which often points into a PGresult.
 * Takes ownership of the response, even on failure.
 */
static struct MHD_Response *
create_mhd_response(Response response)
{
	Response *copy = malloc(sizeof(Response));
	struct MHD_Response *mhd_response;
	char timing[40];

	if (!copy)
	{
		response_free(&response);
		return NULL;
	}
	*copy = response;
	mhd_response = MHD_create_response_from_buffer_with_free_callback_cls(
		response.size, response.text, free_response_callback, copy);
	if (!mhd_response)
	{
		free_response_callback(copy);
		return NULL;
	}
	snprintf(timing, sizeof(timing), "db;dur=%.1f", response.database_ms);
	MHD_add_response_header(mhd_response, "Server-Timing", timing);
	MHD_add_response_header(mhd_response, "Content-Type", "application/json");
	MHD_add_response_header(mhd_response, "Cache-Control", "no-store");
	return mhd_response;
}

static enum MHD_Result
send_response(struct MHD_Connection *connection, Response response)
{
	struct MHD_Response *mhd_response = create_mhd_response(response);

	return mhd_response ? queue_response(connection, response.status, mhd_response) : MHD_NO;
}

static enum MHD_Result
reject_request(struct MHD_Connection *connection, int status, const char *message)
{
	return send_response(connection, error_response(status, "08P01", message, NULL));
}

static const char *
get_header(struct MHD_Connection *connection, const char *name)
{
	return MHD_lookup_connection_value(connection, MHD_HEADER_KIND, name);
}

/* Cookies aren't scoped by port, so include the port in the name to keep instances apart. */
static const char *
cookie_name(void)
{
	static char name[24];

	if (!name[0])
		snprintf(name, sizeof(name), "jobq-web-%d", options.port);
	return name;
}

/*
 * Set the session cookie, or delete it if value is empty. We omit Path so that the browser scopes
 * the cookie to api/, under whatever URL prefix a proxy adds.
 */
static void
set_cookie(struct MHD_Response *mhd_response, const char *value)
{
	char text[200];

	snprintf(text, sizeof(text), "%s=%s; HttpOnly; SameSite=Strict%s%s", cookie_name(), value,
			 options.proxy || options.cert ? "; Secure" : "", value[0] ? "" : "; Max-Age=0");
	MHD_add_response_header(mhd_response, "Set-Cookie", text);
}

/* Get the IP address of the TCP peer, which may be a proxy. */
static void
peer_address(struct MHD_Connection *connection, char address[NAME_SIZE])
{
	const struct sockaddr *peer =
		MHD_get_connection_info(connection, MHD_CONNECTION_INFO_CLIENT_ADDRESS)->client_addr;
	char text[INET6_ADDRSTRLEN] = "";

	if (peer->sa_family == AF_INET6)
		inet_ntop(AF_INET6, &((const struct sockaddr_in6 *) peer)->sin6_addr, text, sizeof(text));
	else
		inet_ntop(AF_INET, &((const struct sockaddr_in *) peer)->sin_addr, text, sizeof(text));
	if (!address_normalize(text, address))
		snprintf(address, NAME_SIZE, "unknown");
}

static enum MHD_Result
find_last_forwarded_for(void *last, enum MHD_ValueKind kind, const char *name, const char *value)
{
	(void) kind;
	if (value && strcasecmp(name, "X-Forwarded-For") == 0)
		*(const char **) last = strrchr(value, ',') ? strrchr(value, ',') + 1 : value;
	return MHD_YES;
}

/*
 * Get the browser's IP address. A proxy either appends it to X-Forwarded-For or adds another such
 * header, so trust only the very last entry. Earlier entries could be forged by the client.
 */
static void
browser_address(struct MHD_Connection *connection, char address[NAME_SIZE])
{
	const char *last = "";

	peer_address(connection, address);
	if (!address_is_proxy(address))
		return;
	MHD_get_connection_values(connection, MHD_HEADER_KIND, find_last_forwarded_for, &last);
	(void) address_normalize(last + strspn(last, " \t"), address);
}

static Client *
get_client(struct MHD_Connection *connection)
{
	return MHD_get_connection_info(connection, MHD_CONNECTION_INFO_SOCKET_CONTEXT)->socket_context;
}

static const char *
get_session_cookie(struct MHD_Connection *connection)
{
	return MHD_lookup_connection_value(connection, MHD_COOKIE_KIND, cookie_name());
}

static enum MHD_Result
reject_unauthenticated(struct MHD_Connection *connection)
{
	return send_response(connection, error_response(401, "28000", "You are not signed in.", NULL));
}

static enum MHD_Result
reject_too_many_requests(struct MHD_Connection *connection, const char *message)
{
	return send_response(connection,
						 error_response(429, "53300", message, "Try again in a moment."));
}

/*
 * Header iterator callback. Sets counts[4] on Transfer-Encoding or a duplicated critical header,
 * since a proxy might interpret such a request differently than we do.
 */
static enum MHD_Result
count_header(void *counts, enum MHD_ValueKind kind, const char *name, const char *value)
{
	static const char *const unique_headers[] = {"Content-Length", "Cookie", "Host", TOKEN_HEADER};
	int *seen = counts;

	(void) kind;
	(void) value;
	for (int i = 0; i < 4; i++)
	{
		if (strcasecmp(name, unique_headers[i]) == 0 && ++seen[i] > 1)
			seen[4] = 1;
	}
	if (strcasecmp(name, "Transfer-Encoding") == 0)
		seen[4] = 1;
	return MHD_YES;
}

/*
 * Validate a request before reading its body. If it is rejected, queue an error response and return
 * true.
 */
static bool
reject_before_body(struct MHD_Connection *connection, const char *method, const char *url,
				   enum MHD_Result *sent)
{
	const char *length = get_header(connection, "Content-Length");
	const char *site = get_header(connection, "Sec-Fetch-Site");
	const char *host = get_header(connection, "Host");
	char role[NAME_SIZE];
	bool api = strncmp(url, "/api/", 5) == 0;
	int counts[5] = {0};

	MHD_get_connection_values(connection, MHD_HEADER_KIND, count_header, counts);
	if (counts[4])
		*sent = reject_request(connection, 400,
							   "Chunked encoding and duplicate headers are not supported.");
	else if (!host || !address_is_allowed_host(host))
		*sent = send_response(connection,
							  error_response(421, "08P01", "This host name is not allowed.",
											 "To allow it, restart jobq-web with --host NAME."));
	else if (!(strcmp(method, "POST") == 0 ? api : strcmp(method, "GET") == 0 && !api))
		*sent = reject_request(connection, 405, "This HTTP method is not allowed for this URL.");
	else if (length && (strlen(length) > 7 || atol(length) > MAX_BODY))
		*sent = reject_request(connection, 413, "The request body exceeds the 1 MB limit.");
	else if (length && atol(length) > MAX_ANONYMOUS_BODY &&
			 !session_find_role(get_session_cookie(connection), role))
		*sent = reject_unauthenticated(connection);
	else if (!api)
		return false;
	else if (site && strcmp(site, "same-origin") != 0)
		*sent = reject_request(connection, 403, "Cross-origin requests are not allowed.");
	else if (!get_header(connection, TOKEN_HEADER))
		*sent =
			reject_request(connection, 403, "The request is missing the " TOKEN_HEADER " header.");
	else
		return false;
	return true;
}

static enum MHD_Result
send_file(struct MHD_Connection *connection, const char *url)
{
	const EmbeddedFile *file = file_for_url(url);
	const char *client_etag = get_header(connection, "If-None-Match");
	struct MHD_Response *mhd_response;
	bool not_modified;

	if (!file)
		return reject_request(connection, 404, "Page not found.");
	not_modified = client_etag && strcmp(client_etag, file->etag) == 0;
	mhd_response = MHD_create_response_from_buffer(not_modified ? 0 : strlen(file->text),
												   (void *) file->text, MHD_RESPMEM_PERSISTENT);
	if (!mhd_response)
		return MHD_NO;
	MHD_add_response_header(mhd_response, "Content-Type", file->type);
	MHD_add_response_header(mhd_response, "ETag", file->etag);
	MHD_add_response_header(mhd_response, "Cache-Control", "no-cache");
	return queue_response(connection, not_modified ? 304 : 200, mhd_response);
}

/* Handle a sign-in request. The body is "role\npassword", or the link's secret if by_link. */
static enum MHD_Result
sign_in(struct MHD_Connection *connection, char *body, bool by_link)
{
	const char *zone = get_header(connection, "Time-Zone");
	char *password = strchr(body, '\n');
	char address[NAME_SIZE];
	char address_key[NAME_SIZE];
	Response response;
	Session *session;
	struct MHD_Response *mhd_response;

	if (!password && !by_link)
		return reject_request(connection, 400, "A password is required.");
	browser_address(connection, address);
	address_limit_key(address, address_key);
	if (!client_begin_activity(get_client(connection), ACTIVITY_SIGN_IN, address_key))
		return reject_too_many_requests(connection, "Too many sign-in attempts are in progress.");
	zone = zone ? zone : "UTC";
	if (by_link)
		session = session_open_link(body, zone, address, &response);
	else
	{
		*password++ = '\0';
		session = session_open(body, password, zone, address, &response);
	}
	/* Never log the body of a link sign-in, because it contains the secret. */
	log_request(session   ? session_role(session)
				: by_link ? ""
						  : body,
				address, by_link ? "sign-in-by-link" : "sign-in", session ? 200 : response.status,
				NULL);
	if (!session)
	{
		sleep(FAILED_SIGN_IN_DELAY_SECONDS);
		return send_response(connection, response);
	}
	response = route_session_info(session);
	mhd_response = create_mhd_response(response);
	if (mhd_response)
		set_cookie(mhd_response, session_cookie(session));
	session_release(session);
	return mhd_response ? queue_response(connection, response.status, mhd_response) : MHD_NO;
}

static enum MHD_Result
sign_out(struct MHD_Connection *connection, Session *session)
{
	struct MHD_Response *mhd_response =
		create_mhd_response(text_response(200, strdup("{\"result\":null}")));

	session_close(session);
	if (!mhd_response)
		return MHD_NO;
	set_cookie(mhd_response, "");
	return queue_response(connection, 200, mhd_response);
}

/* Handle a request for api/NAME. */
static enum MHD_Result
handle_api_call(struct MHD_Connection *connection, const char *name, Request *request)
{
	const char *key = get_header(connection, "Idempotency-Key");
	char role[NAME_SIZE];
	Session *session;
	enum MHD_Result sent;

	if (!request->body || strlen(request->body) != request->size)
		return reject_request(connection, 400,
							  "The request body is empty or contains a null byte.");
	if (strcmp(name, "sign-in") == 0 || strcmp(name, "sign-in-by-link") == 0)
		return sign_in(connection, request->body, strcmp(name, "sign-in") != 0);

	if (!session_find_role(get_session_cookie(connection), role))
		return reject_unauthenticated(connection);
	if (!client_begin_activity(get_client(connection), ACTIVITY_API_CALL, role))
		return reject_too_many_requests(connection, "Your role has too many concurrent requests.");
	session = session_acquire(get_session_cookie(connection));
	if (!session)
		return reject_unauthenticated(connection);
	if (strcmp(name, "me") == 0)
		sent = send_response(connection, route_session_info(session));
	else if (!session_token_matches(session, get_header(connection, TOKEN_HEADER)))
		sent = send_response(connection,
							 error_response(401, "28000", "Another tab has started a new session.",
											"Try again, or reload the page."));
	else if (strcmp(name, "sign-out") == 0)
		sent = sign_out(connection, session);
	else if (key && session_is_duplicate_request(session, key))
		sent = send_response(
			connection, error_response(503, "08007",
									   "The connection to jobq-web was lost. The change may or "
									   "may not have been applied.",
									   "Check whether it took effect before retrying."));
	else
		sent = send_response(connection, route_call(session, name, request->body));
	session_release(session);
	return sent;
}

/* Append a chunk to the request body, keeping it null-terminated. */
static bool
append_body(Request *request, const char *data, size_t size)
{
	if (request->size + size > MAX_BODY)
		return false;
	if (request->size + size + 1 > request->capacity)
	{
		size_t capacity = (request->size + size) * 2 + 1;
		char *body = malloc(capacity);

		if (!body)
			return false;
		if (request->body)
		{
			memcpy(body, request->body, request->size);
			secure_zero(request->body, request->size);
			free(request->body);
		}
		request->body = body;
		request->capacity = capacity;
	}
	memcpy(request->body + request->size, data, size);
	request->size += size;
	request->body[request->size] = '\0';
	return true;
}

/*
 * Request callback. libmicrohttpd calls it after the headers, for each chunk of the body, and once
 * more when the body is complete.
 */
static enum MHD_Result
handle_request(void *cls, struct MHD_Connection *connection, const char *url, const char *method,
			   const char *version, const char *data, size_t *size, void **state)
{
	Request *request = *state;
	enum MHD_Result sent;

	(void) cls;
	(void) version;
	if (!get_client(connection))
		return MHD_NO;
	if (!request)
	{
		if (reject_before_body(connection, method, url, &sent))
			return sent;
		*state = calloc(1, sizeof(Request));
		return *state ? MHD_YES : MHD_NO;
	}
	if (*size > 0)
	{
		if (!append_body(request, data, *size))
			return MHD_NO;
		*size = 0;
		return MHD_YES;
	}
	if (strcmp(method, "GET") == 0)
		return send_file(connection, url);
	return handle_api_call(connection, url + strlen("/api/"), request);
}

/* Clean up after a request. Wipe the body before freeing it, since it may contain a password. */
static void
request_completed(void *cls, struct MHD_Connection *connection, void **state,
				  enum MHD_RequestTerminationCode reason)
{
	Request *request = *state;

	(void) cls;
	(void) reason;
	if (!request)
		return;
	client_end_activity(get_client(connection));
	if (request->body)
		secure_zero(request->body, request->size);
	free(request->body);
	free(request);
	*state = NULL;
}

static void
connection_changed(void *cls, struct MHD_Connection *connection, void **client,
				   enum MHD_ConnectionNotificationCode code)
{
	char address[NAME_SIZE];

	(void) cls;
	if (code == MHD_CONNECTION_NOTIFY_STARTED)
	{
		peer_address(connection, address);
		*client = client_connected(
			MHD_get_connection_info(connection, MHD_CONNECTION_INFO_CONNECTION_FD)->connect_fd,
			address);
	}
	else if (*client)
		client_closed(*client);
}

/* Start the HTTP server. Returns NULL, with errno set, if we can't listen on the address. */
struct MHD_Daemon *
http_start(void)
{
	unsigned int flags =
		MHD_USE_THREAD_PER_CONNECTION | MHD_USE_INTERNAL_POLLING_THREAD | MHD_USE_POLL;
	struct addrinfo hints = {.ai_socktype = SOCK_STREAM, .ai_flags = AI_NUMERICHOST | AI_PASSIVE};
	struct addrinfo *address = NULL;
	struct MHD_Daemon *daemon;
	char port[12];
	struct MHD_OptionItem tls[] = {{MHD_OPTION_HTTPS_MEM_CERT, 0, (void *) options.cert},
								   {MHD_OPTION_HTTPS_MEM_KEY, 0, (void *) options.key},
								   {MHD_OPTION_END, 0, NULL}};

	(void) cookie_name(); /* fill its static buffer before any threads start */
	snprintf(port, sizeof(port), "%d", options.port);
	if (getaddrinfo(options.listen, port, &hints, &address) != 0)
		return NULL;
	if (address->ai_family == AF_INET6)
		flags |= MHD_USE_IPv6;
	if (options.cert)
		flags |= MHD_USE_TLS;
	/*
	 * client.c enforces the real connection limit. Give libmicrohttpd a higher one, because evicted
	 * connections take a moment to close.
	 */
	daemon = MHD_start_daemon(
		flags, (uint16_t) options.port, NULL, NULL, handle_request, NULL, MHD_OPTION_SOCK_ADDR,
		address->ai_addr, MHD_OPTION_NOTIFY_COMPLETED, request_completed, NULL,
		MHD_OPTION_NOTIFY_CONNECTION, connection_changed, NULL, MHD_OPTION_CONNECTION_LIMIT,
		2 * MAX_CONNECTIONS, MHD_OPTION_CONNECTION_TIMEOUT, 30u, MHD_OPTION_THREAD_STACK_SIZE,
		(size_t) 256 * 1024, MHD_OPTION_CONNECTION_MEMORY_LIMIT, (size_t) MAX_HEADERS,
		MHD_OPTION_ARRAY, options.cert ? tls : &tls[2], MHD_OPTION_END);
	freeaddrinfo(address);
	return daemon;
}
