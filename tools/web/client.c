/*
 * HTTP connection tracking, with limits that stop one address or role from starving the others.
 *
 * A connection is busy while it is signing in or running a query, and each address or role may have
 * only a few busy connections. The rest are idle or still sending their request. When there are too
 * many connections, we close the oldest non-busy one from the address with the most connections. A
 * fixed per-address limit wouldn't work, because behind a proxy all connections share one address.
 */
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>

#include "web.h"

static const int max_concurrent[] = {[ACTIVITY_SIGN_IN] = 4, [ACTIVITY_API_CALL] = 32};

/* Cap sign-ins across all addresses, so that signed-in users can still get a connection. */
#define MAX_TOTAL_SIGN_INS (MAX_CONNECTIONS / 2)

struct Client
{
	Client *next;
	int fd;
	char address_key[NAME_SIZE];
	int n_same_address; /* open connections with this address_key, including this one */
	bool closing;
	ClientActivity activity;
	char owner[NAME_SIZE]; /* address or role that the activity is charged to */
};

static Client *clients = NULL; /* newest first */
static int n_open = 0;         /* number of clients, not counting those being closed */
static pthread_mutex_t clients_lock = PTHREAD_MUTEX_INITIALIZER;

/*
 * Update the counters when a connection opens (delta = 1) or starts closing (delta = -1). The
 * caller must hold clients_lock.
 */
static void
adjust_connection_counts(Client *client, int delta)
{
	n_open += delta;
	client->closing = delta < 0;
	for (Client *c = clients; c; c = c->next)
	{
		if (c != client && !c->closing && strcmp(c->address_key, client->address_key) == 0)
		{
			c->n_same_address += delta;
			client->n_same_address++;
		}
	}
}

/* Shut down one idle connection, so that its thread exits. The caller must hold clients_lock. */
static void
evict_idle_client(void)
{
	Client *victim = NULL;

	for (Client *c = clients; c; c = c->next)
	{
		if (!c->closing && c->activity == ACTIVITY_IDLE &&
			(!victim || c->n_same_address >= victim->n_same_address))
			victim = c;
	}
	if (victim)
	{
		shutdown(victim->fd, SHUT_RDWR);
		adjust_connection_counts(victim, -1);
	}
}

/* Register a new connection. Returns NULL if out of memory. */
Client *
client_connected(int fd, const char *address)
{
	Client *client = malloc(sizeof(Client));

	if (!client)
		return NULL;
	*client = (Client) {.fd = fd, .n_same_address = 1};
	address_limit_key(address, client->address_key);
	pthread_mutex_lock(&clients_lock);
	client->next = clients;
	clients = client;
	adjust_connection_counts(client, 1);
	if (n_open > MAX_CONNECTIONS)
		evict_idle_client();
	pthread_mutex_unlock(&clients_lock);
	return client;
}

/* Unregister and free a connection. Must be called before its socket is closed. */
void
client_closed(Client *client)
{
	Client **link = &clients;

	pthread_mutex_lock(&clients_lock);
	if (!client->closing)
		adjust_connection_counts(client, -1);
	while (*link != client)
		link = &(*link)->next;
	*link = client->next;
	pthread_mutex_unlock(&clients_lock);
	free(client);
}

/* Mark a connection busy until client_end_activity(). Returns false if a limit was reached. */
bool
client_begin_activity(Client *client, ClientActivity activity, const char *owner)
{
	int n_total = 0;
	int n_same_owner = 0;
	bool admitted;

	pthread_mutex_lock(&clients_lock);
	for (Client *c = clients; c; c = c->next)
	{
		n_total += c->activity == activity;
		n_same_owner += c->activity == activity && strcmp(c->owner, owner) == 0;
	}
	admitted = n_same_owner < max_concurrent[activity] &&
			   (activity != ACTIVITY_SIGN_IN || n_total < MAX_TOTAL_SIGN_INS);
	if (admitted)
	{
		client->activity = activity;
		snprintf(client->owner, sizeof(client->owner), "%s", owner);
	}
	pthread_mutex_unlock(&clients_lock);
	return admitted;
}

void
client_end_activity(Client *client)
{
	pthread_mutex_lock(&clients_lock);
	client->activity = ACTIVITY_IDLE;
	pthread_mutex_unlock(&clients_lock);
}
