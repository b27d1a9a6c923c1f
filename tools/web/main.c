/*
 * jobq-web serves a web dashboard for the queues in one database. This file parses the options,
 * starts the HTTP server, and waits for a shutdown signal.
 */
#include <arpa/inet.h>
#include <errno.h>
#include <getopt.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <unistd.h>

#include <microhttpd.h>

#include "web.h"

Options options = {.connect = "", .listen = "127.0.0.1", .port = 8642};

static const char usage[] =
	"jobq-web serves a web dashboard for the job queues in a PostgreSQL database.\n"
	"\n"
	"usage: jobq-web [OPTION]...\n"
	"  --connect STRING  database connection string. If it names a user, a one-time sign-in link\n"
	"                    for that role is printed to the terminal\n"
	"  --print-link      print that link even if stdout is not a terminal\n"
	"  --listen ADDRESS  address to listen on (default: 127.0.0.1)\n"
	"  --port PORT       port to listen on (default: 8642)\n"
	"  --host NAME       host name that browsers may use; repeatable\n"
	"  --proxy[=ADDRESS] trust a TLS reverse proxy at this address or network, such as\n"
	"                    10.1.0.0/16 (default: 127.0.0.1)\n"
	"  --cert FILE       TLS certificate, in PEM format\n"
	"  --key FILE        TLS private key, in PEM format\n"
	"  --read-only       disable all changes\n"
	"  --no-payloads     hide job payloads, headers, results, progress, logs and errors\n"
	"  --help            show this help\n"
	"\n"
	"Example: jobq-web --connect 'host=127.0.0.1 dbname=shop'\n";

static void
die(const char *message, const char *detail)
{
	fprintf(stderr, "jobq-web: %s%s\n", message, detail);
	exit(1);
}

static const char *
read_file(const char *path)
{
	static const size_t capacity = 64 * 1024;
	FILE *file = fopen(path, "r");
	char *text = malloc(capacity);
	size_t size;

	if (!file || !text)
		die("could not read file ", path);
	size = fread(text, 1, capacity - 1, file);
	text[size] = '\0';
	fclose(file);
	return text;
}

static void
read_options(int argc, char **argv)
{
	static const struct option names[] = {
		{"connect", required_argument, NULL, 'c'}, {"listen", required_argument, NULL, 'l'},
		{"port", required_argument, NULL, 'p'},    {"proxy", optional_argument, NULL, 'x'},
		{"host", required_argument, NULL, 'H'},    {"cert", required_argument, NULL, 's'},
		{"key", required_argument, NULL, 'k'},     {"read-only", no_argument, NULL, 'r'},
		{"no-payloads", no_argument, NULL, 'n'},   {"print-link", no_argument, NULL, 'L'},
		{"help", no_argument, NULL, 'h'},          {NULL, 0, NULL, 0}};
	int n_hosts = 0;
	int option;

	while ((option = getopt_long(argc, argv, "", names, NULL)) != -1)
	{
		switch (option)
		{
			case 'c':
				options.connect = optarg;
				break;
			case 'l':
				options.listen = optarg;
				break;
			case 'p':
				options.port = atoi(optarg);
				break;
			case 'x':
				options.proxy = optarg ? optarg : "";
				break;
			case 'H':
				if (n_hosts == MAX_HOSTS || strpbrk(optarg, ":/"))
					die("--host accepts at most 16 host names, without a scheme or port: ", optarg);
				options.hosts[n_hosts++] = optarg;
				break;
			case 's':
				options.cert = read_file(optarg);
				break;
			case 'k':
				options.key = read_file(optarg);
				break;
			case 'r':
				options.read_only = true;
				break;
			case 'n':
				options.no_payloads = true;
				break;
			case 'L':
				options.print_link = true;
				break;
			case 'h':
				fputs(usage, stdout);
				exit(0);
			default:
				exit(2);
		}
	}
	if (optind < argc)
		die("unexpected argument (use --connect for a connection string): ", argv[optind]);
}

/* Return a malloc'd copy of the user name in --connect, or NULL if there is none. */
static char *
conninfo_user(void)
{
	PQconninfoOption *parsed = PQconninfoParse(options.connect, NULL);
	char *role = NULL;

	for (PQconninfoOption *o = parsed; o && o->keyword; o++)
	{
		if (strcmp(o->keyword, "user") == 0 && o->val && o->val[0])
			role = strdup(o->val);
	}
	PQconninfoFree(parsed);
	return role;
}

static void
check_options(void)
{
	char *error = NULL;
	PQconninfoOption *parsed = PQconninfoParse(options.connect, &error);
	char address[sizeof(struct in6_addr)];
	char *role;
	bool local = strncmp(options.listen, "127.", 4) == 0 || strcmp(options.listen, "::1") == 0;

	if (!parsed)
		die("invalid connection string in --connect: ", error ? error : "out of memory");
	PQconninfoFree(parsed);
	if (options.port < 1 || options.port > 65535)
		die("--port must be between 1 and 65535", "");
	role = conninfo_user();
	if (options.print_link && !role)
		die("--print-link requires a user in --connect, such as user=ops", "");
	free(role);
	if (!options.cert != !options.key)
		die("--cert and --key must be specified together", "");
	if (inet_pton(AF_INET, options.listen, address) != 1 &&
		inet_pton(AF_INET6, options.listen, address) != 1)
		die("--listen must be an IP address, not ", options.listen);
	/* Don't allow passwords to be sent over the network unencrypted. */
	if (!local && !options.proxy && !options.cert)
		die("a non-loopback --listen address requires TLS: specify --cert and --key, or --proxy",
			"");
	if (options.proxy && !options.proxy[0])
	{
		if (!local)
			die("with a non-loopback --listen address, specify the proxy's address, such as ",
				"--proxy=10.1.2.3");
		options.proxy = strchr(options.listen, ':') ? "::1" : "127.0.0.1";
	}
	if (options.proxy && !address_is_network(options.proxy))
		die("--proxy must be an IP address or a network, not ", options.proxy);
}

/*
 * Print the dashboard's URL and, if --connect names a user, a link that signs in as that role. This
 * is safe because whoever started jobq-web can already connect as the role.
 *
 * Unless --print-link is given, we print the link only to a terminal, since others might be able to
 * read a log file, and omit it behind a proxy, where the public URL is different.
 */
static void
print_url(void)
{
	FILE *terminal = isatty(STDERR_FILENO) ? stderr : isatty(STDOUT_FILENO) ? stdout : NULL;
	bool ipv6 = strchr(options.listen, ':') != NULL;
	char *role = conninfo_user();
	char address[300];

	snprintf(address, sizeof(address), "http%s://%s%s%s:%d/", options.cert ? "s" : "",
			 ipv6 ? "[" : "", options.listen, ipv6 ? "]" : "", options.port);
	fprintf(stderr, "jobq-web: %s\n", address);
	if (options.print_link)
	{
		printf("%s#link/%s\n", address, session_make_link());
		fflush(stdout);
	}
	else if (terminal && role && !options.proxy)
	{
		fprintf(terminal, "Sign in as %s with this one-time link, which expires in 10 minutes:\n",
				role);
		fprintf(terminal, "%s#link/%s\n", address, session_make_link());
		fflush(terminal);
	}
	free(role);
}

/* Unset all PG* variables, so that libpq can't pick up a user, password or host from them. */
static void
unset_libpq_environment(void)
{
	extern char **environ;

	for (char **p = environ; *p;)
	{
		char name[64];

		if (strncmp(*p, "PG", 2) != 0)
		{
			p++;
			continue;
		}
		snprintf(name, sizeof(name), "%.*s", (int) strcspn(*p, "="), *p);
		unsetenv(name);
		p = environ;
	}
}

int
main(int argc, char **argv)
{
	struct rlimit no_core = {0, 0};
	struct MHD_Daemon *daemon;
	sigset_t signals;
	int received;

	setrlimit(RLIMIT_CORE, &no_core); /* a core dump could contain passwords */
	read_options(argc, argv);
	unset_libpq_environment();
	check_options();
	files_init();
	route_init();
	sessions_init();

	/* The HTTP threads inherit this mask, so the signals are only received by sigwait() below. */
	sigemptyset(&signals);
	sigaddset(&signals, SIGALRM);
	sigaddset(&signals, SIGINT);
	sigaddset(&signals, SIGTERM);
	sigprocmask(SIG_BLOCK, &signals, NULL);
	signal(SIGPIPE, SIG_IGN);

	daemon = http_start();
	if (!daemon)
	{
		fprintf(stderr, "jobq-web: could not listen on port %d at %s: %s\n", options.port,
				options.listen, strerror(errno));
		exit(1);
	}
	print_url();
	do
	{
		sessions_close_idle();
		alarm(60);
	} while (sigwait(&signals, &received) == 0 && received == SIGALRM);
	MHD_stop_daemon(daemon);
	sessions_close_all();
	return 0;
}
