/*
 * IP address and host name handling: recognizing the trusted proxy, grouping addresses for the
 * per-client limits, and validating the Host header.
 */
#include <arpa/inet.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#include "web.h"

#define IPV4_OFFSET 12 /* byte offset of the IPv4 part of an IPv4-mapped IPv6 address */

/* Parse the first size bytes of text as an IP address. IPv4 is mapped to ::ffff:a.b.c.d. */
static bool
parse_address(const char *text, size_t size, struct in6_addr *address)
{
	char copy[NAME_SIZE];

	if (size >= INET6_ADDRSTRLEN)
		return false;
	snprintf(copy, sizeof(copy), "%s%.*s", memchr(text, ':', size) ? "" : "::ffff:", (int) size,
			 text);
	return inet_pton(AF_INET6, copy, address) == 1 &&
		   (memchr(text, ':', size) || IN6_IS_ADDR_V4MAPPED(address));
}

/* Parse ADDRESS or ADDRESS/BITS. Returns the IPv6 prefix length, or -1 if text is invalid. */
static int
parse_network(const char *text, struct in6_addr *address)
{
	size_t size = strcspn(text, "/");
	char *end;
	long bits;

	if (!parse_address(text, size, address))
		return -1;
	if (!text[size])
		return 128;
	bits = strtol(text + size + 1, &end, 10);
	if (*end || end == text + size + 1 || bits < 0 || bits > 128)
		return -1;
	bits += strchr(text, ':') ? 0 : 8 * IPV4_OFFSET;
	return bits <= 128 ? (int) bits : -1;
}

bool
address_is_network(const char *network)
{
	struct in6_addr address;

	return parse_network(network, &address) >= 0;
}

/* Check whether address belongs to the proxy, whose X-Forwarded-For header we trust. */
bool
address_is_proxy(const char *address)
{
	struct in6_addr proxy;
	struct in6_addr other;
	int bits = options.proxy ? parse_network(options.proxy, &proxy) : -1;

	if (bits < 0 || !parse_address(address, strlen(address), &other))
		return false;
	for (int i = 0; i < bits; i++)
	{
		if ((proxy.s6_addr[i / 8] ^ other.s6_addr[i / 8]) & (0x80 >> i % 8))
			return false;
	}
	return true;
}

static void
format_address(const struct in6_addr *address, char text[NAME_SIZE])
{
	if (IN6_IS_ADDR_V4MAPPED(address))
		inet_ntop(AF_INET, &address->s6_addr[IPV4_OFFSET], text, NAME_SIZE);
	else
		inet_ntop(AF_INET6, address, text, NAME_SIZE);
}

/*
 * Convert text to a canonical IP address. If text is invalid, return false and leave address
 * unchanged.
 */
bool
address_normalize(const char *text, char address[NAME_SIZE])
{
	struct in6_addr parsed;

	if (!parse_address(text, strlen(text), &parsed))
		return false;
	format_address(&parsed, address);
	return true;
}

/*
 * Compute the key for per-address limits. IPv6 addresses are truncated to their /64 prefix, because
 * a single client typically controls the whole prefix.
 */
void
address_limit_key(const char *address, char address_key[NAME_SIZE])
{
	struct in6_addr parsed = IN6ADDR_ANY_INIT;

	if (parse_address(address, strlen(address), &parsed) && !IN6_IS_ADDR_V4MAPPED(&parsed))
		memset(&parsed.s6_addr[8], 0, 8);
	format_address(&parsed, address_key);
}

static bool
host_equals(const char *host, size_t size, const char *name)
{
	return strlen(name) == size && strncasecmp(host, name, size) == 0;
}

/*
 * Check that a Host header refers to this server. This prevents DNS rebinding, where an attacker
 * points their own domain at us to bypass the browser's same-origin policy. IP addresses can't be
 * rebound, so they are always allowed.
 */
bool
address_is_allowed_host(const char *host)
{
	size_t size = strcspn(host, ":");
	struct in6_addr address;

	if (host[0] == '[')
		return parse_address(host + 1, strcspn(host + 1, "]"), &address);
	for (int i = 0; i < MAX_HOSTS && options.hosts[i]; i++)
	{
		if (host_equals(host, size, options.hosts[i]))
			return true;
	}
	return host_equals(host, size, "localhost") || parse_address(host, size, &address);
}
