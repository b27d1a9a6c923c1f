# jobq-web: needs the development files of libpq and libmicrohttpd.
#
#	make            builds the program
#	make install    installs it, and its systemd unit; also PREFIX=, DESTDIR=

PREFIX ?= /usr/local
PG_CONFIG ?= pg_config
CFLAGS ?= -O2 -g
WARNINGS = -std=gnu11 -Wall -Wextra -Werror
HARDENING = -D_FORTIFY_SOURCE=2 -fstack-protector-strong -fPIE

OBJS = main.o http.o files.o answer.o session.o route.o

jobq-web: $(OBJS)
	$(CC) $(CFLAGS) -pie -Wl,-z,relro,-z,now $(LDFLAGS) -o $@ $(OBJS) -L$(shell $(PG_CONFIG) --libdir) -lpq -lmicrohttpd -lpthread

%.o: %.c web.h Makefile
	$(CC) $(CFLAGS) $(WARNINGS) $(HARDENING) -I$(shell $(PG_CONFIG) --includedir) -c -o $@ $<

files.o: read.sql change.sql $(wildcard page/*)

install: jobq-web
	install -D -m 755 jobq-web $(DESTDIR)$(PREFIX)/bin/jobq-web
	install -D -m 644 jobq-web.service $(DESTDIR)$(PREFIX)/lib/systemd/system/jobq-web.service

clean:
	rm -f jobq-web $(OBJS)

.PHONY: install clean
