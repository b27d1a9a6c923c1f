/*
 * The connections to this server, and the limits that keep one address or role from using them up.
 *
 * A connection is busy while it signs in or calls the database. Each address and each role can keep
 * only a few of them busy. All others are idle, or still send their request. If there are too many
 * connections, one of these is closed: the oldest of the address that has most. A fixed limit for
 * each address would not do, because behind a proxy all connections have the same one.
 */
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>

#include "web.h"

static const int max_concurrent[] = {[ACTIVITY_SIGN_IN] = 4, [ACTIVITY_API_CALL] = 32};

/* Many addresses together must leave connections for the users who have signed in. */
#define MAX_TOTAL_SIGN_INS (MAX_CONNECTIONS / 2)

struct Client
{
	Client *next;
	int fd;
	char address_key[NAME_SIZE];
	int n_same_address; /* connections of this subscriber that are not closing, including this one */
	bool closing;
	ClientActivity activity;
	char owner[NAME_SIZE]; /* the address or role for which the task counts */
};

static Client *clients = NULL; /* the newest first */
static int n_open = 0;         /* those that are not closing */
static pthread_mutex_t clients_lock = PTHREAD_MUTEX_INITIALIZER;

/* Counts a connection that has come (1) or is closing (-1). The caller holds the lock. */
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

/* Closes one connection that is not busy. Its thread then ends. The caller holds the lock. */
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

/* Notes a new connection. Returns NULL if there is no memory. */
Client *
client_connected(int fd, const char *address)
{
	Client *client = malloc(sizeof(Client));

	if (!client)
		return NULL;
	*client = (Client){.fd = fd, .n_same_address = 1};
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

/* Forgets a connection, before its socket is closed. */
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

/* Makes a connection busy until client_end_activity(). Returns false if a limit is reached. */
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
