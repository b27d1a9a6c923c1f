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

static const int at_a_time[] = {[TASK_SIGN_IN] = 4, [TASK_CALL] = 32};

/* Many addresses together must leave connections for the users who have signed in. */
#define ALL_SIGN_INS (MAX_CONNECTIONS / 2)

struct Client
{
	Client *next;
	int fd;
	char subscriber[NAME_SIZE];
	int siblings; /* connections of this subscriber that are not closing, including this one */
	bool closing;
	Task task;
	char who[NAME_SIZE]; /* the address or role for which the task counts */
};

static Client *clients = NULL; /* the newest first */
static int n_open = 0;         /* those that are not closing */
static pthread_mutex_t clients_lock = PTHREAD_MUTEX_INITIALIZER;

/* Counts a connection that has come (1) or is closing (-1). The caller holds the lock. */
static void
count(Client *client, int change)
{
	n_open += change;
	client->closing = change < 0;
	for (Client *c = clients; c; c = c->next)
	{
		if (c != client && !c->closing && strcmp(c->subscriber, client->subscriber) == 0)
		{
			c->siblings += change;
			client->siblings++;
		}
	}
}

/* Closes one connection that is not busy. Its thread then ends. The caller holds the lock. */
static void
make_room(void)
{
	Client *worst = NULL;

	for (Client *c = clients; c; c = c->next)
	{
		if (!c->closing && c->task == TASK_NONE && (!worst || c->siblings >= worst->siblings))
			worst = c;
	}
	if (worst)
	{
		shutdown(worst->fd, SHUT_RDWR);
		count(worst, -1);
	}
}

/* Notes a new connection. Returns NULL if there is no memory. */
Client *
client_connected(int fd, const char *address)
{
	Client *client = malloc(sizeof(Client));

	if (!client)
		return NULL;
	*client = (Client){.fd = fd, .siblings = 1};
	address_of_subscriber(address, client->subscriber);
	pthread_mutex_lock(&clients_lock);
	client->next = clients;
	clients = client;
	count(client, 1);
	if (n_open > MAX_CONNECTIONS)
		make_room();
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
		count(client, -1);
	while (*link != client)
		link = &(*link)->next;
	*link = client->next;
	pthread_mutex_unlock(&clients_lock);
	free(client);
}

/* Makes a connection busy until client_end(). Returns false if there are too many such tasks. */
bool
client_begin(Client *client, Task task, const char *who)
{
	int all = 0;
	int own = 0;
	bool begins;

	pthread_mutex_lock(&clients_lock);
	for (Client *c = clients; c; c = c->next)
	{
		all += c->task == task;
		own += c->task == task && strcmp(c->who, who) == 0;
	}
	begins = own < at_a_time[task] && (task != TASK_SIGN_IN || all < ALL_SIGN_INS);
	if (begins)
	{
		client->task = task;
		snprintf(client->who, sizeof(client->who), "%s", who);
	}
	pthread_mutex_unlock(&clients_lock);
	return begins;
}

void
client_end(Client *client)
{
	pthread_mutex_lock(&clients_lock);
	client->task = TASK_NONE;
	pthread_mutex_unlock(&clients_lock);
}
