/*
 * User sessions. Each session owns a libpq connection authenticated as the signed-in role, so the
 * database enforces all permissions. We don't store the password, so a session lasts only as long
 * as its connection. It is also closed when it expires, or when its role can no longer log in.
 *
 * Sessions live in a fixed array of slots. A slot's lock protects its fields and serializes its
 * queries. Other threads also read cookie, role and last_used_at, so changing those requires both
 * the slot's lock and sessions_lock. To avoid deadlocks, never wait for another lock while holding
 * sessions_lock.
 */
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>
#include <unistd.h>

#include "web.h"

#define IDLE_TIMEOUT_SECONDS (2 * 60 * 60)
#define SESSION_LIFETIME_SECONDS (12 * 60 * 60)
#define MAX_CONCURRENT_SIGN_INS 16
#define LINK_LIFETIME_SECONDS (10 * 60)
#define MAX_IDEMPOTENCY_KEYS 16

struct Session
{
	pthread_mutex_t lock;
	bool in_use;   /* protected by sessions_lock */
	bool reserved; /* a thread has claimed the slot for a new session; protected by sessions_lock */
	char cookie[SECRET_HEX_SIZE];
	char token[SECRET_HEX_SIZE];
	char role[NAME_SIZE];
	char address[NAME_SIZE];
	time_t opened_at;
	time_t last_used_at;
	PGconn *conn;
	bool prepared[MAX_STATEMENTS];
	char keys[MAX_IDEMPOTENCY_KEYS][48]; /* ring buffer of recent idempotency keys */
	int next_key;
};

static Session sessions[MAX_SESSIONS];
static pthread_mutex_t sessions_lock = PTHREAD_MUTEX_INITIALIZER;
static int active_sign_ins = 0; /* protected by sessions_lock */

/* Secret for the one-time sign-in link, or empty once used. Protected by sessions_lock. */
static char link_secret[SECRET_HEX_SIZE];
static time_t link_created_at;

void
sessions_init(void)
{
	for (int i = 0; i < MAX_SESSIONS; i++)
		pthread_mutex_init(&sessions[i].lock, NULL);
}

static time_t
seconds_now(void)
{
	struct timespec now;

#ifdef CLOCK_BOOTTIME
	clock_gettime(CLOCK_BOOTTIME, &now); /* includes time that the system was suspended */
#else
	clock_gettime(CLOCK_MONOTONIC, &now);
#endif
	return now.tv_sec;
}

/* Wipe a secret. Use volatile writes, since a memset() before free() can be optimized away. */
void
secure_zero(void *secret, size_t size)
{
	volatile char *bytes = secret;

	for (size_t i = 0; i < size; i++)
		bytes[i] = 0;
}

static void
generate_secret(char *hex)
{
	unsigned char bits[32];

	if (getentropy(bits, sizeof(bits)) != 0)
		abort(); /* we can't create secure sessions without entropy */
	for (size_t i = 0; i < sizeof(bits); i++)
		sprintf(hex + 2 * i, "%02x", bits[i]);
}

/* Compare two secrets in constant time, to prevent timing attacks. */
static bool
secrets_equal(const char *ours, const char *theirs)
{
	unsigned char difference = 0;

	if (!theirs || strlen(theirs) != SECRET_HEX_SIZE - 1 || ours[0] == '\0')
		return false;
	for (int i = 0; i < SECRET_HEX_SIZE - 1; i++)
		difference |= (unsigned char) (ours[i] ^ theirs[i]);
	return difference == 0;
}

/*
 * Connect to the database as the given role. The role and password are passed as separate
 * parameters, never in a connection string, so they can't inject options such as another host.
 *
 * The first four entries of ours[] stop libpq from falling back on this process's own user,
 * password or Kerberos ticket. If role is NULL, we skip them, because the sign-in link is meant to
 * use those credentials.
 */
static PGconn *
connect_as(const char *role, const char *password, const char *address)
{
	PQconninfoOption *conninfo = PQconninfoParse(options.connect, NULL);
	const char *keys[64];
	const char *values[64];
	char name[100];
	int n = 0;
	size_t first = role ? 0 : 4;
	PGconn *conn;
	const char *ours[][2] = {{"user", role},
							 {"password", password},
							 {"passfile", "/dev/null"},
							 {"gssencmode", "disable"},
							 {"fallback_application_name", NULL},
							 {"application_name", name},
							 {"client_encoding", "UTF8"},
							 {"connect_timeout", "5"},
							 {"tcp_user_timeout", "10000"}};

	snprintf(name, sizeof(name), "jobq-web %s", address);
	for (PQconninfoOption *o = conninfo; o && o->keyword; o++)
	{
		bool replaced = false;

		for (size_t i = first; i < sizeof(ours) / sizeof(ours[0]); i++)
			replaced = replaced || strcmp(o->keyword, ours[i][0]) == 0;
		if (o->val && !replaced && n < 50)
		{
			keys[n] = o->keyword;
			values[n++] = o->val;
		}
	}
	for (size_t i = first; i < sizeof(ours) / sizeof(ours[0]); i++)
	{
		keys[n] = ours[i][0];
		values[n++] = ours[i][1];
	}
	keys[n] = NULL;
	values[n] = NULL;
	conn = PQconnectdbParams(keys, values, 0);
	PQconninfoFree(conninfo);
	return conn;
}

/* Apply the session's settings and prepare the query for can_log_in(). Returns false on error. */
static bool
configure_connection(PGconn *conn, const char *zone)
{
	const char *values[] = {options.no_payloads ? "hidden" : "shown", zone};
	PGresult *result;
	bool ok;

	result =
		PQexecParams(conn,
					 "SELECT pg_catalog.set_config(name, value, false)"
					 " FROM (VALUES " COMMON_SETTINGS ","
					 " ('default_transaction_read_only', 'on'),"
					 " ('plan_cache_mode', 'force_generic_plan'),"
					 " ('TimeZone', coalesce((SELECT z.name FROM pg_catalog.pg_timezone_names z"
					 " WHERE z.name OPERATOR(pg_catalog.=) $2), 'UTC'))) s (name, value)",
					 2, NULL, values, NULL, NULL, 0);
	ok = PQresultStatus(result) == PGRES_TUPLES_OK;
	PQclear(result);
	if (!ok)
		return false;
	result = PQprepare(conn, "can log in",
					   "SELECT FROM pg_catalog.pg_roles r, pg_catalog.pg_database d"
					   " WHERE r.rolname = session_user AND d.datname = current_database()"
					   " AND r.rolcanlogin AND ($1 AND r.rolvaliduntil < now()) IS NOT TRUE"
					   " AND d.datallowconn AND has_database_privilege(r.oid, d.oid, 'CONNECT')"
					   " AND (r.rolsuper OR 0 NOT IN (r.rolconnlimit, d.datconnlimit))",
					   1, NULL);
	ok = PQresultStatus(result) == PGRES_COMMAND_OK;
	PQclear(result);
	return ok;
}

/*
 * Check whether the connection's role would still be allowed to log in, which the server itself
 * checks only at connection time. VALID UNTIL applies only to password authentication. If the role
 * has been dropped, the query fails and we return false.
 */
static bool
can_log_in(PGconn *conn)
{
	const char *by_password = PQconnectionUsedPassword(conn) ? "true" : "false";
	PGresult *result = PQexecPrepared(conn, "can log in", 1, &by_password, NULL, NULL, 0);
	bool allowed = PQresultStatus(result) == PGRES_TUPLES_OK && PQntuples(result) == 1;

	PQclear(result);
	return allowed;
}

/* Limit concurrent sign-ins. Returns false if no slot becomes free within five seconds. */
static bool
acquire_sign_in_slot(void)
{
	for (int tries = 0; tries < 50; tries++)
	{
		bool acquired;

		pthread_mutex_lock(&sessions_lock);
		acquired = active_sign_ins < MAX_CONCURRENT_SIGN_INS;
		active_sign_ins += acquired;
		pthread_mutex_unlock(&sessions_lock);
		if (acquired)
			return true;
		usleep(100 * 1000);
	}
	return false;
}

static void
release_sign_in_slot(void)
{
	pthread_mutex_lock(&sessions_lock);
	active_sign_ins--;
	pthread_mutex_unlock(&sessions_lock);
}

/*
 * Build the response for a failed connection attempt, using the server's message if there is one.
 * libpq prefixes that message with a severity, which may be localized, so we search for the colon
 * and two spaces that follow it. If the server sent nothing, libpq's message would reveal the
 * server's address, so we only log it.
 */
static Response
connection_error(PGconn *conn)
{
	const char *server_message = strstr(PQerrorMessage(conn), ":  ");
	bool password_requested = PQconnectionUsedPassword(conn);
	/* An authentication failure names the role, unlike "starting up" or "too many clients". */
	bool peer_auth_failed = !password_requested && PQhost(conn) && PQhost(conn)[0] == '/' &&
							server_message && PQuser(conn) && strstr(server_message, PQuser(conn));
	char *message;
	Response response;

	if (!server_message)
	{
		fprintf(stderr, "jobq-web: %s", PQerrorMessage(conn));
		return error_response(503, "08001", "Could not connect to the database.", NULL);
	}
	server_message += strlen(":  ");
	message = strndup(server_message, strcspn(server_message, "\n"));
	response = error_response(
		password_requested ? 401 : 503, password_requested ? "28P01" : "28000",
		message ? message : "",
		peer_auth_failed
			? "The database did not ask for a password. If pg_hba.conf uses peer authentication "
			  "for Unix sockets, add host=127.0.0.1 to jobq-web's --connect option."
			: NULL);
	free(message);
	return response;
}

/*
 * Open and configure a database connection. If a role is given, insist that the server actually
 * checked its password. On failure, set *error and return NULL.
 */
static PGconn *
sign_in(const char *role, const char *password, const char *zone, const char *address,
		Response *error)
{
	PGconn *conn = connect_as(role, password, address);

	if (PQstatus(conn) != CONNECTION_OK)
		*error = connection_error(conn);
	else if (role && !PQconnectionUsedPassword(conn))
		*error = error_response(
			401, "28000",
			"The database did not ask for a password, so your identity could not be verified.",
			"Require scram-sha-256 authentication for jobq-web's connections in pg_hba.conf.");
	else if (!configure_connection(conn, zone))
		*error = database_error_response(conn, NULL);
	else
		return conn;
	PQfinish(conn);
	return NULL;
}

/* Callers of is_open(), count_sessions() and choose_victim() must hold sessions_lock. */
static bool
is_open(const Session *session)
{
	return session->cookie[0] && !session->reserved;
}

static int
count_sessions(const char *role)
{
	int n = 0;

	for (int i = 0; i < MAX_SESSIONS; i++)
		n += is_open(&sessions[i]) && strcmp(sessions[i].role, role) == 0;
	return n;
}

/*
 * Choose a session to evict in favor of a new session for role, or return NULL if none qualifies.
 * We find the role with the most sessions, counting the new one, and pick its least recently used
 * session. We never evict another role's only session.
 */
static Session *
choose_victim(const char *role)
{
	Session *victim = NULL;
	int max_count = 0;

	for (int i = 0; i < MAX_SESSIONS; i++)
	{
		Session *s = &sessions[i];
		bool same_role = strcmp(s->role, role) == 0;
		int n = is_open(s) ? count_sessions(s->role) + same_role : 0;

		if (n > 1 && (n > max_count || (n == max_count && s->last_used_at < victim->last_used_at)))
		{
			victim = s;
			max_count = n;
		}
	}
	return victim;
}

/* Return an empty, locked slot, evicting a session if needed. Returns NULL if none is available. */
static Session *
acquire_session_slot(const char *role)
{
	Session *session = NULL;

	pthread_mutex_lock(&sessions_lock);
	for (int i = 0; i < MAX_SESSIONS && !session; i++)
	{
		if (!sessions[i].in_use)
			session = &sessions[i];
	}
	if (!session)
		session = choose_victim(role);
	if (session)
		session->in_use = session->reserved = true;
	pthread_mutex_unlock(&sessions_lock);
	if (session)
	{
		pthread_mutex_lock(&session->lock);
		session_close(session);
	}
	return session;
}

/* Sign in and create a session. If role is NULL, use the role from the connection string. */
static Session *
open_session(const char *role, const char *password, const char *zone, const char *address,
			 Response *error)
{
	char name[NAME_SIZE]; /* the server truncates role names to the same length */
	Session *session;
	PGconn *conn;

	if (!acquire_sign_in_slot())
	{
		*error = error_response(503, "53300",
								"Too many sign-in attempts are in progress. Try again.", NULL);
		return NULL;
	}
	conn = sign_in(role, password, zone, address, error);
	release_sign_in_slot();
	if (!conn)
		return NULL;
	snprintf(name, sizeof(name), "%s", PQuser(conn));
	session = acquire_session_slot(name);
	if (!session)
	{
		PQfinish(conn);
		*error =
			error_response(503, "53300", "jobq-web has reached its session limit.",
						   "A session ends when its user signs out, or two hours after its last "
						   "request.");
		return NULL;
	}
	session->conn = conn;
	memset(session->prepared, 0, sizeof(session->prepared));
	snprintf(session->address, sizeof(session->address), "%s", address);
	generate_secret(session->token);
	pthread_mutex_lock(&sessions_lock);
	memcpy(session->role, name, sizeof(name));
	session->opened_at = session->last_used_at = seconds_now();
	session->reserved = false;
	generate_secret(session->cookie);
	pthread_mutex_unlock(&sessions_lock);
	return session;
}

/*
 * Sign in with a password and return the new session, locked. The caller must call
 * session_release(). On failure, set *error and return NULL.
 */
Session *
session_open(const char *role, const char *password, const char *zone, const char *address,
			 Response *error)
{
	/* Given an empty role or password, libpq would fall back on this process's credentials. */
	if (!role[0] || !password[0])
	{
		*error = error_response(401, "28P01", "Enter a role and its password.", NULL);
		return NULL;
	}
	return open_session(role, password, zone, address, error);
}

/* Generate the secret for a one-time link that signs in as the connection string's role. */
const char *
session_make_link(void)
{
	pthread_mutex_lock(&sessions_lock);
	generate_secret(link_secret);
	link_created_at = seconds_now();
	pthread_mutex_unlock(&sessions_lock);
	return link_secret;
}

/* Like session_open(), but authenticate with the one-time link's secret. */
Session *
session_open_link(const char *secret, const char *zone, const char *address, Response *error)
{
	bool valid;

	pthread_mutex_lock(&sessions_lock);
	valid = secrets_equal(link_secret, secret);
	if (valid)
		secure_zero(link_secret, sizeof(link_secret));
	pthread_mutex_unlock(&sessions_lock);
	if (valid && seconds_now() - link_created_at < LINK_LIFETIME_SECONDS)
		return open_session(NULL, NULL, zone, address, error);
	*error = error_response(401, "28000", "This link has expired or has already been used.",
							"Restart jobq-web to get a new link, or sign in with a password.");
	return NULL;
}

/* Look up a session by cookie. Returns NULL if not found. The caller must hold sessions_lock. */
static Session *
find_session(const char *cookie)
{
	for (int i = 0; i < MAX_SESSIONS; i++)
	{
		if (is_open(&sessions[i]) && secrets_equal(sessions[i].cookie, cookie))
			return &sessions[i];
	}
	return NULL;
}

/*
 * Copy the role name from the cookie's session, without waiting for the session's lock. Returns
 * false if there is no such session.
 */
bool
session_find_role(const char *cookie, char role[NAME_SIZE])
{
	Session *session;

	pthread_mutex_lock(&sessions_lock);
	session = find_session(cookie);
	if (session)
		memcpy(role, session->role, NAME_SIZE);
	pthread_mutex_unlock(&sessions_lock);
	return session != NULL;
}

static bool
is_expired(const Session *session)
{
	return seconds_now() - session->opened_at >= SESSION_LIFETIME_SECONDS;
}

/*
 * Check whether a session has expired or its role can no longer log in. A lost connection is left
 * for the request itself to detect, so that it can report the error before closing the session.
 */
static bool
should_close(Session *session)
{
	return is_expired(session) ||
		   (!can_log_in(session->conn) && PQstatus(session->conn) == CONNECTION_OK);
}

/*
 * Find and lock the session for a cookie, waiting if another request is using it. Returns NULL if
 * there is no valid session; otherwise, the caller must call session_release(). Every authenticated
 * request passes through here, so expiry and revocation take effect immediately.
 */
Session *
session_acquire(const char *cookie)
{
	Session *session;
	bool still_open;

	pthread_mutex_lock(&sessions_lock);
	session = find_session(cookie);
	pthread_mutex_unlock(&sessions_lock);
	if (!session)
		return NULL;

	pthread_mutex_lock(&session->lock);
	/* Recheck, since the session may have been closed and its slot reused while we waited. */
	pthread_mutex_lock(&sessions_lock);
	still_open = find_session(cookie) == session;
	if (still_open)
		session->last_used_at = seconds_now();
	pthread_mutex_unlock(&sessions_lock);
	if (still_open && should_close(session))
		session_close(session);
	else if (still_open)
		return session;
	pthread_mutex_unlock(&session->lock);
	return NULL;
}

/*
 * Return true if we've already seen this idempotency key, and otherwise remember it. Browsers
 * resend a request if the connection drops before the response, and we must not apply a change
 * twice.
 */
bool
session_is_duplicate_request(Session *session, const char *key)
{
	char *slot = session->keys[session->next_key];

	for (int i = 0; i < MAX_IDEMPOTENCY_KEYS; i++)
	{
		if (strncmp(session->keys[i], key, sizeof(session->keys[i]) - 1) == 0)
			return true;
	}
	snprintf(slot, sizeof(session->keys[0]), "%s", key);
	session->next_key = (session->next_key + 1) % MAX_IDEMPOTENCY_KEYS;
	return false;
}

void
session_release(Session *session)
{
	pthread_mutex_unlock(&session->lock);
}

/* Close a session. The caller must hold its lock, and must still release it afterward. */
void
session_close(Session *session)
{
	PQfinish(session->conn);
	session->conn = NULL;
	secure_zero(session->token, sizeof(session->token));
	pthread_mutex_lock(&sessions_lock);
	secure_zero(session->cookie, sizeof(session->cookie));
	session->in_use = session->reserved;
	pthread_mutex_unlock(&sessions_lock);
}

/* Close sessions that have expired or been idle for the given time, skipping any in use. */
static void
close_sessions_idle_for(time_t seconds)
{
	for (int i = 0; i < MAX_SESSIONS; i++)
	{
		Session *session = &sessions[i];

		if (pthread_mutex_trylock(&session->lock) != 0)
			continue;
		if (session->conn &&
			(seconds_now() - session->last_used_at >= seconds || is_expired(session)))
			session_close(session);
		pthread_mutex_unlock(&session->lock);
	}
}

void
sessions_close_idle(void)
{
	close_sessions_idle_for(IDLE_TIMEOUT_SECONDS);
}

void
sessions_close_all(void)
{
	close_sessions_idle_for(0);
}

PGconn *
session_connection(Session *session)
{
	return session->conn;
}

/* Return a pointer to the statement's "already prepared" flag, which the caller maintains. */
bool *
session_prepared_flag(Session *session, int statement)
{
	return &session->prepared[statement];
}

const char *
session_cookie(const Session *session)
{
	return session->cookie;
}

const char *
session_token(const Session *session)
{
	return session->token;
}

bool
session_token_matches(const Session *session, const char *token)
{
	return secrets_equal(session->token, token);
}

const char *
session_role(const Session *session)
{
	return session->role;
}

const char *
session_address(const Session *session)
{
	return session->address;
}
